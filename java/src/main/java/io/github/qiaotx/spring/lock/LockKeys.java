package io.github.qiaotx.spring.lock;

import java.sql.Statement;
import java.util.Collections;
import java.util.HashSet;
import java.util.Objects;
import java.util.Set;
import org.apache.seata.rm.datasource.exec.BaseTransactionalExecutor;
import org.apache.seata.rm.datasource.sql.struct.TableRecords;

/**
 * Builds lock keys with Seata's own code, because their format differs between Seata's releases. Only Seata's executors
 * have access to that code, so this class extends an executor.
 */
final class LockKeys extends BaseTransactionalExecutor<Void, Statement> {
    private LockKeys() {
        super(null, null, Collections.emptyList());
    }

    /** Returns a lock key for each row. Seata refuses values with a comma. */
    static Set<String> of(TableRecords records) {
        return split(new LockKeys().buildLockKey(records));
    }

    /**
     * Splits a lock key such as {@code a:1,2;b:3} into {@code a:1}, {@code a:2} and {@code b:3}. The argument may be
     * null.
     */
    static Set<String> split(String lockKey) {
        Set<String> rows = new HashSet<>();
        for (String part : Objects.toString(lockKey, "").split(";", -1)) {
            int keys = part.indexOf(':') + 1;
            if (keys > 0) {
                for (String key : part.substring(keys).split(",", -1)) {
                    rows.add(part.substring(0, keys) + key);
                }
            }
        }
        return rows;
    }

    @Override
    protected Void doExecute(Object... arguments) {
        throw new UnsupportedOperationException("this executor runs no statement");
    }
}
