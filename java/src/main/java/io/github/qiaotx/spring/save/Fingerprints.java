package io.github.qiaotx.spring.save;

import java.math.BigDecimal;
import java.math.MathContext;
import java.sql.Array;
import java.sql.Blob;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Types;
import java.time.temporal.Temporal;
import java.util.Arrays;
import java.util.Date;
import java.util.HashMap;
import java.util.Map;
import java.util.UUID;

/**
 * Reduces values to 64-bit hashes. A value has the same fingerprint as its text, so the parameter {@code "7"}, the
 * column value 7 and the 7 in the lock key {@code stock:7} all match.
 */
final class Fingerprints {
    /** Stands for a column that the application has not fetched. No value has this fingerprint. */
    static final long ABSENT = 0;

    static final long NULL = 2;

    /** The fingerprint of all values that cannot be read twice, such as Oracle's large objects. */
    static final long OPAQUE = 4;

    /** MySQL's text protocol rounds a FLOAT to six digits, and its binary protocol does not. */
    private static final MathContext MYSQL_FLOAT = new MathContext(6);

    private static final long FNV_OFFSET = 0xcbf29ce484222325L;
    private static final long FNV_PRIME = 0x100000001b3L;

    private final boolean mySql;

    /** Whether the driver buffers whole rows, so that a column of any type can be read twice. */
    private final boolean buffered;

    Fingerprints(String dbType) {
        mySql = Arrays.asList("mysql", "mariadb", "polardb-x").contains(dbType);
        buffered = mySql || "postgresql".equals(dbType);
    }

    /** Returns the fingerprint of a column of the current row. It does not depend on how the application reads it. */
    long ofColumn(ResultSet row, int index) {
        try {
            if (!buffered && isStreamed(row, index)) {
                return OPAQUE;
            }
            Object value = row.getObject(index);
            if (mySql && value instanceof Boolean) { // a TINYINT(1) can be 2
                return of(row.getLong(index));
            }
            if (mySql && value instanceof Float) {
                return of(new BigDecimal(value.toString()).round(MYSQL_FLOAT));
            }
            if (isScalar(value)) {
                return of(value);
            }
            if (!buffered) {
                return OPAQUE;
            }
            if (value instanceof Array) { // its text depends on the protocol
                return of(Arrays.deepToString(new Object[] {((Array) value).getArray()}));
            }
            return of(value instanceof Blob ? row.getBytes(index) : row.getString(index));
        } catch (SQLException | RuntimeException noJavaValue) { // such as the date 0000-00-00
            return OPAQUE;
        }
    }

    /** Returns whether a column can be read only once, like Oracle's LONG. */
    private static boolean isStreamed(ResultSet row, int index) throws SQLException {
        int type = row.getMetaData().getColumnType(index);
        return type == Types.LONGVARCHAR || type == Types.LONGVARBINARY;
    }

    static Map<String, Long> ofAll(Map<String, Object> values) {
        Map<String, Long> fingerprints = new HashMap<>();
        values.forEach((column, value) -> fingerprints.put(column, of(value)));
        return fingerprints;
    }

    private static boolean isScalar(Object value) {
        return value == null
                || value instanceof Number
                || value instanceof String
                || value instanceof Boolean
                || value instanceof byte[]
                || value instanceof Date
                || value instanceof Temporal
                || value instanceof UUID;
    }

    static long of(Object value) {
        if (value == null) {
            return NULL;
        }
        long hash = FNV_OFFSET;
        if (value instanceof byte[]) {
            for (byte b : (byte[]) value) {
                hash = (hash ^ Byte.toUnsignedInt(b)) * FNV_PRIME;
            }
            return mix(hash);
        }
        String text = value instanceof BigDecimal
                ? ((BigDecimal) value).stripTrailingZeros().toPlainString()
                : value.toString();
        for (int i = 0; i < text.length(); i++) {
            hash = (hash ^ text.charAt(i)) * FNV_PRIME;
        }
        return mix(hash);
    }

    /** Returns whether two fingerprints are known to stand for different values. */
    static boolean differ(long first, long second) {
        return first != second && first != OPAQUE && second != OPAQUE;
    }

    /** Returns the fingerprint of a sequence, given that of its beginning and that of its last element. */
    static long append(long sequence, long element) {
        return mix(sequence * FNV_PRIME + element);
    }

    /** Spreads the bits of a hash. The result is odd, so it differs from the constants above. */
    private static long mix(long hash) {
        long mixed = (hash ^ (hash >>> 32)) * 0x9e3779b97f4a7c15L;
        return (mixed ^ (mixed >>> 29)) | 1;
    }
}
