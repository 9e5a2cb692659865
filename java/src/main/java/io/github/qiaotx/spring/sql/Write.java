package io.github.qiaotx.spring.sql;

import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;

/**
 * A parsed {@code UPDATE}, {@code DELETE} or upsert. It knows which columns the statement <em>overwrites</em>. To
 * overwrite is to replace a value, as {@code SET n = ?} does, instead of building on it, as {@code SET n = n - 1} does.
 */
public final class Write {
    /** The ways in which a statement treats a column. */
    public enum Effect {
        /** The statement cannot lose a change of the column. */
        HARMLESS,

        /** The column gets the database's current time. */
        CLOCK,

        /** The column is deleted, or gets a value from the program's text, as in {@code SET state = 'paid'}. */
        CONSTANT,

        /** The column gets a value that the application may have computed from an earlier query. */
        VALUE
    }

    /** Columns that record the last change of a row, such as {@code updated_at} and {@code update_by}. */
    private static final Pattern AUDIT = Pattern.compile(
            "(last_?)?(updated?|modif(y|ied))(_?(at|on|time|date|by|user|user_?id|id))?|(gmt|date)_?(updated?|modif(y|ied))"
                    + "|mtime|updater|modifier");

    /** Columns that describe a relative update, like the second in {@code SET n = n - 1, last_order = ?}. */
    private static final Pattern ANNOTATION = Pattern.compile("last.*|.*_(id|no|by|at|time|date)|remarks?|note");

    public final String table;
    public final Equalities equalities;

    /** For each assignment like {@code n = COALESCE(?, n)}, the JDBC index of its parameter. */
    final Map<String, Integer> optionalParameters = new HashMap<>();

    private final Map<String, Effect> effects = new HashMap<>();
    private final boolean delete;
    private boolean versioned;

    Write(String table, Equalities equalities, boolean delete) {
        this.table = table;
        this.equalities = equalities;
        this.delete = delete;
    }

    /**
     * Sets the statement's assignments.
     *
     * @param assigned the effect of each right side, where {@link Effect#HARMLESS} stands for a relative update
     */
    void assign(Map<String, Effect> assigned) {
        boolean relative = assigned.entrySet().stream()
                .anyMatch(entry -> entry.getValue() == Effect.HARMLESS && !isVersion(entry.getKey()));
        assigned.forEach((column, effect) -> {
            boolean tested = equalities.has(column); // as in SET n = ? WHERE n = ?
            versioned |= tested && (effect == Effect.HARMLESS || isVersion(column));
            boolean exempt = tested
                    || AUDIT.matcher(column).matches()
                    || (relative && ANNOTATION.matcher(column).matches());
            effects.put(column, exempt ? Effect.HARMLESS : effect);
        });
    }

    private static boolean isVersion(String column) {
        return column.contains("version")
                || column.equals("revision")
                || AUDIT.matcher(column).matches();
    }

    /** Returns the effect on a column, given the statement's parameters as far as they are known. */
    public Effect effectOn(String column, Map<Integer, Object> arguments) {
        Integer optional = optionalParameters.get(column);
        if (optional != null && arguments.containsKey(optional) && arguments.get(optional) == null) {
            return Effect.HARMLESS;
        }
        if (delete) {
            return AUDIT.matcher(column).matches() ? Effect.HARMLESS : Effect.CONSTANT;
        }
        return effects.getOrDefault(column, Effect.HARMLESS);
    }

    /** Returns the columns that the statement assigns. A delete has none. */
    public Set<String> assigned() {
        return effects.keySet();
    }

    /** Returns whether the statement tests and advances a version column, as optimistic locking does. */
    public boolean isVersioned() {
        return versioned;
    }

    /** Returns whether a column has the effect {@link Effect#VALUE}. */
    public boolean savesValues() {
        return effects.containsValue(Effect.VALUE);
    }
}
