-- The tables of a coordinator whose store is MySQL 8 or MariaDB. The first five
-- are Seata's, with the columns and keys of its own script. The others hold values
-- that have no column there. A Java coordinator does not use them.

CREATE TABLE IF NOT EXISTS global_table (
  xid                       VARCHAR(128) NOT NULL,
  transaction_id            BIGINT,
  status                    TINYINT      NOT NULL,
  application_id            VARCHAR(64),
  transaction_service_group VARCHAR(64),
  transaction_name          VARCHAR(128),
  timeout                   INT,
  begin_time                BIGINT,
  application_data          VARCHAR(2000),
  gmt_create                DATETIME,
  gmt_modified              DATETIME,
  PRIMARY KEY (xid),
  KEY idx_status_gmt_modified (status, gmt_modified),
  KEY idx_transaction_id (transaction_id)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;

CREATE TABLE IF NOT EXISTS branch_table (
  branch_id         BIGINT       NOT NULL,
  xid               VARCHAR(128) NOT NULL,
  transaction_id    BIGINT,
  resource_group_id VARCHAR(32),
  resource_id       VARCHAR(256),
  branch_type       VARCHAR(20),
  status            TINYINT,
  client_id         VARCHAR(128),
  application_data  VARCHAR(2000),
  gmt_create        DATETIME(6),
  gmt_modified      DATETIME(6),
  PRIMARY KEY (branch_id),
  KEY idx_xid (xid)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;

CREATE TABLE IF NOT EXISTS lock_table (
  row_key        VARCHAR(768) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
  xid            VARCHAR(128),
  transaction_id BIGINT,
  branch_id      BIGINT       NOT NULL,
  resource_id    VARCHAR(256),
  table_name     VARCHAR(64),
  pk             VARCHAR(512),
  status         TINYINT      NOT NULL DEFAULT 0 COMMENT '0: locked, 1: rolling back',
  gmt_create     DATETIME,
  gmt_modified   DATETIME,
  PRIMARY KEY (row_key),
  KEY idx_status (status),
  KEY idx_branch_id (branch_id),
  KEY idx_xid (xid)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;

CREATE TABLE IF NOT EXISTS distributed_lock (
  lock_key   CHAR(20)    NOT NULL,
  lock_value VARCHAR(64) NOT NULL,
  expire     BIGINT,
  PRIMARY KEY (lock_key)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;

-- Seata's table has no id. It is here because some servers require a primary key.
CREATE TABLE IF NOT EXISTS vgroup_table (
  vGroup    VARCHAR(255),
  namespace VARCHAR(255),
  cluster   VARCHAR(255),
  id        BIGINT NOT NULL AUTO_INCREMENT,
  PRIMARY KEY (id),
  UNIQUE KEY idx_vgroup_namespace_cluster (vGroup, namespace, cluster)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;

-- Further columns of global_table. seen is a fingerprint of the transaction's rows
-- in Seata's tables as Qiao last wrote them, and decided the status that Qiao gave
-- it: a difference shows that another program has changed the transaction. outcome
-- is the result to report if another program removes the transaction.
CREATE TABLE IF NOT EXISTS qiao_global (
  transaction_id BIGINT       NOT NULL,
  xid            VARCHAR(128) NOT NULL,
  revision       BIGINT       NOT NULL,
  due_at         BIGINT       NOT NULL COMMENT 'milliseconds since 1970; 0: never',
  attempts       INT          NOT NULL,
  evidence       MEDIUMTEXT   NOT NULL,
  seen           BIGINT       NOT NULL,
  decided        TINYINT      NOT NULL DEFAULT 0,
  outcome        TINYINT      NOT NULL DEFAULT 0 COMMENT '0: not known',
  freed          BOOLEAN      NOT NULL DEFAULT FALSE COMMENT 'no branch holds locks, even if its row has locked = true',
  PRIMARY KEY (transaction_id),
  KEY idx_due_at (due_at)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;

-- Further columns of branch_table. created defines the order of a transaction's
-- branches, and is the same time as branch_table.gmt_create.
CREATE TABLE IF NOT EXISTS qiao_branch (
  branch_id     BIGINT       NOT NULL,
  xid           VARCHAR(128) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
  created       BIGINT       NOT NULL COMMENT 'microseconds since 1970',
  registered_at BIGINT       NOT NULL COMMENT 'milliseconds since 1970',
  locked        BOOLEAN      NOT NULL,
  lock_key      LONGTEXT     CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
  request_key   VARCHAR(255) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
  PRIMARY KEY (branch_id),
  KEY idx_xid (xid)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;

-- The outcomes of finished transactions, kept until expires_at to answer requests.
CREATE TABLE IF NOT EXISTS qiao_tombstone (
  transaction_id BIGINT       NOT NULL,
  xid            VARCHAR(128) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
  outcome        TINYINT      NOT NULL,
  expires_at     BIGINT       NOT NULL COMMENT 'milliseconds since 1970',
  PRIMARY KEY (transaction_id),
  KEY idx_expires_at (expires_at)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;

-- The last id that each worker has stored.
CREATE TABLE IF NOT EXISTS qiao_ids (
  worker  INT    NOT NULL,
  last_id BIGINT NOT NULL,
  PRIMARY KEY (worker)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;

-- The coordinators that use these tables. Each holds a worker id until expires_at by
-- the database's clock.
CREATE TABLE IF NOT EXISTS qiao_node (
  worker     INT          NOT NULL,
  token      VARCHAR(64)  NOT NULL,
  address    VARCHAR(128) NOT NULL,
  expires_at BIGINT       NOT NULL COMMENT 'milliseconds since 1970',
  PRIMARY KEY (worker)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;

-- Other data of the coordinator, by kind and key.
CREATE TABLE IF NOT EXISTS qiao_note (
  kind     VARCHAR(32)  CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
  note_key VARCHAR(512) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
  value    MEDIUMTEXT   NOT NULL,
  PRIMARY KEY (kind, note_key)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;

-- Finished transactions, in compressed blocks (docs/operating.md). Optional: without it the server warns and runs.
CREATE TABLE IF NOT EXISTS qiao_history (
  id       BIGINT     NOT NULL,
  first_at BIGINT     NOT NULL COMMENT 'milliseconds since 1970',
  class    SMALLINT   NOT NULL,
  bytes    INT        NOT NULL,
  terms    MEDIUMBLOB,
  records  MEDIUMBLOB NOT NULL,
  PRIMARY KEY (id)
) ENGINE = InnoDB DEFAULT CHARSET = utf8mb4;
