package io.github.qiaotx.spring.save;

import io.github.qiaotx.spring.sql.Names;
import java.util.Collection;
import java.util.List;
import java.util.function.ToLongFunction;
import java.util.stream.Collectors;

/** The keys of a table, which identify the rows of queries and of Seata's images. */
final class TableKeys {
    /** The table's name in lock keys. */
    final String name;

    final List<String> primary;
    final List<List<String>> unique;

    TableKeys(String name, List<String> primary, List<List<String>> unique) {
        this.name = name;
        this.primary = normalize(primary);
        this.unique = unique.stream().map(TableKeys::normalize).collect(Collectors.toList());
    }

    private static List<String> normalize(List<String> columns) {
        return columns.stream().map(Names::normalize).collect(Collectors.toList());
    }

    /** Returns the fingerprint of a key's columns and values, or {@link Fingerprints#ABSENT} if a value is missing. */
    static long identity(Collection<String> key, ToLongFunction<String> values) {
        long identity = Fingerprints.ABSENT;
        for (String column : key) {
            long value = values.applyAsLong(column);
            if (value == Fingerprints.ABSENT || value == Fingerprints.NULL || value == Fingerprints.OPAQUE) {
                return Fingerprints.ABSENT;
            }
            identity = Fingerprints.append(Fingerprints.append(identity, column.hashCode()), value);
        }
        return identity;
    }

    /** Returns the {@link #identity} of the primary key in a lock key, such as {@code line:1_2}. */
    long identityOf(String lockKey) {
        String key = lockKey.substring(lockKey.indexOf(':') + 1);
        String[] parts = primary.size() == 1 ? new String[] {key} : key.split("_", -1);
        return parts.length == primary.size()
                ? identity(primary, column -> Fingerprints.of(parts[primary.indexOf(column)]))
                : Fingerprints.ABSENT;
    }
}
