package javapeer

// UndoTable creates the undo_log table on MySQL and MariaDB in the form that Seata's users have. It has a unique key
// where Qiao's script has a primary key.
const UndoTable = `
CREATE TABLE undo_log (
  branch_id BIGINT NOT NULL, xid VARCHAR(128) NOT NULL, context VARCHAR(128) NOT NULL,
  rollback_info LONGBLOB NOT NULL, log_status INT NOT NULL,
  log_created DATETIME(6) NOT NULL, log_modified DATETIME(6) NOT NULL,
  UNIQUE KEY ux_undo_log (xid, branch_id), KEY ix_log_created (log_created));`
