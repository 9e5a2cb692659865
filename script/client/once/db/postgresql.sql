-- The keys of transactions that run once, on PostgreSQL. Each key has two rows.
-- digest: SHA-256 of the transaction's name and the key, so that no collation takes two keys for one
-- part: 0 for the row that takes the key, 1 for the row with the result
-- xid: the transaction, or "short" if the key's rows are under the first half of the digest, as on Seata's coordinator
-- body: the name, the key and the request's fingerprint in part 0, the result in part 1, both as JSON
-- calls: in part 0, how often the key was read
-- expires: milliseconds since 1970
CREATE TABLE IF NOT EXISTS qiao_once (
    digest       VARCHAR(64) NOT NULL,
    part         SMALLINT NOT NULL,
    xid          VARCHAR(128) NOT NULL,
    body         BYTEA NOT NULL,
    calls        BIGINT NOT NULL,
    expires      BIGINT NOT NULL,
    PRIMARY KEY (digest, part)
);
CREATE INDEX IF NOT EXISTS ix_qiao_once_expires ON qiao_once (expires);
