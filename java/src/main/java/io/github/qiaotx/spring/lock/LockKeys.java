package io.github.qiaotx.spring.lock;

import java.sql.Statement;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;
import org.apache.seata.rm.datasource.exec.BaseTransactionalExecutor;
import org.apache.seata.rm.datasource.sql.struct.TableRecords;

/** Has Seata spell the keys of rows, which its releases do differently. It offers that to its executors only. */
final class LockKeys extends BaseTransactionalExecutor<Void, Statement> {
    private LockKeys() {
        super(null, null, List.of());
    }

    /** Returns a lock key for each row. Seata refuses values with a comma. */
    static Set<String> of(TableRecords records) {
        if (records.size() == 0) {
            return Set.of();
        }
        String table = records.getTableMeta().getTableName() + ":";
        String keys = new LockKeys().buildLockKey(records).substring(table.length());
        return Arrays.stream(keys.split(",", -1)).map(table::concat).collect(Collectors.toSet());
    }

    @Override
    protected Void doExecute(Object... arguments) {
        throw new UnsupportedOperationException("this executor runs no statement");
    }
}
