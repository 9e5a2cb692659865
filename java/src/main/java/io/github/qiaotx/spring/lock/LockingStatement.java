package io.github.qiaotx.spring.lock;

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import org.apache.seata.rm.datasource.sql.SQLVisitorFactory;
import org.apache.seata.sqlparser.ParametersHolder;
import org.apache.seata.sqlparser.SQLType;
import org.apache.seata.sqlparser.WhereRecognizer;
import org.apache.seata.sqlparser.util.ColumnUtils;

/**
 * An UPDATE, DELETE or SELECT FOR UPDATE of one table, as Seata's parser prints it.
 *
 * @param from the table with its alias
 * @param tail ORDER BY and LIMIT
 * @param parameters the statement's index of each parameter of the condition and the tail
 * @param equalities by column in lower case, the values that every matching row has
 */
record LockingStatement(
        boolean writes,
        String table,
        String from,
        String where,
        String tail,
        List<Integer> parameters,
        Map<String, Operand> equalities) {

    /** A number, or {@code ?} for the parameter at that position of the condition. */
    record Operand(String text, int position) {
        Optional<String> integer(List<Object> values) {
            if (!text.equals("?")) {
                return Optional.of(text);
            }
            Object value = values.get(position);
            return value instanceof Long || value instanceof Integer ? Optional.of(value.toString()) : Optional.empty();
        }
    }

    private static final int FLAGS = Pattern.CASE_INSENSITIVE;
    private static final Pattern MAY_LOCK = Pattern.compile("\\b(UPDATE|DELETE)\\b", FLAGS);
    private static final Pattern OWN_WAIT = Pattern.compile("\\b(NOWAIT|SKIP\\s+LOCKED|WAIT\\s+\\d)", FLAGS);
    private static final Pattern STRING = Pattern.compile("'[^']*'");
    private static final Pattern GROUP = Pattern.compile("\\(([^()]*)\\)");
    private static final Pattern NO_CONJUNCTION = Pattern.compile("\\b(OR|XOR|BETWEEN|CASE)\\b|[|#]|--|/\\*", FLAGS);
    private static final Pattern AND = Pattern.compile("\\sAND\\s", FLAGS);
    private static final Pattern EQUALITY = Pattern.compile("(?:\\w+\\.)?([`\"]?\\w+[`\"]?) = (\\?|0|[1-9]\\d*)");
    private static final Pattern SIDE_EFFECT = Pattern.compile("@|\\b(?!NOW\\()\\w+[`\"]?\\(|\\bFOR\\s", FLAGS);

    /** Is false for most statements that lock nothing, and far cheaper than {@link #parse}. */
    static boolean mayLock(String sql) {
        return MAY_LOCK.matcher(sql).find();
    }

    /** Returns the statements of a text that queue. One that says how long it waits for a lock does not. */
    static List<LockingStatement> parse(String sql, String dbType) {
        var recognizers = SQLVisitorFactory.get(sql, dbType);
        if (recognizers == null || OWN_WAIT.matcher(withoutStrings(sql)).find()) {
            return List.of();
        }
        return recognizers.stream()
                .filter(r -> List.of(SQLType.UPDATE, SQLType.DELETE, SQLType.SELECT_FOR_UPDATE)
                        .contains(r.getSQLType()))
                .map(r -> of((WhereRecognizer) r, indexesOf(sql), dbType))
                .toList();
    }

    /** Returns the values of {@link #parameters} for each entry of a batch, from Seata's values of each parameter. */
    List<List<Object>> batch(Map<Integer, ? extends List<Object>> arguments) {
        int size = parameters.isEmpty() ? 1 : arguments.get(parameters.get(0)).size();
        return IntStream.range(0, size)
                .mapToObj(entry -> parameters.stream()
                        .map(i -> arguments.get(i).get(entry))
                        .toList())
                .toList();
    }

    /** Returns whether a query with the same condition is known to change nothing. */
    boolean isRepeatable() {
        return !SIDE_EFFECT.matcher(withoutStrings(where + " " + tail)).find();
    }

    /** Returns the query for columns of the rows of a batch, which has the form of Seata's before image. */
    String query(List<String> columns, int batchSize) {
        String condition = String.join(" OR ", Collections.nCopies(batchSize, "(" + where + ")"));
        return "SELECT " + String.join(", ", columns) + " FROM " + from + (where.isBlank() ? "" : " WHERE " + condition)
                + " " + tail;
    }

    private static LockingStatement of(WhereRecognizer r, ParametersHolder indexes, String dbType) {
        ArrayList<List<Object>> used = new ArrayList<>(List.of(new ArrayList<>()));
        String where = r.getWhereCondition(indexes, used);
        String order = Objects.toString(r.getOrderByCondition(indexes, used), "");
        String limit = Objects.toString(r.getLimitCondition(indexes, used), "");
        List<Integer> parameters = used.get(0).stream().map(Integer.class::cast).toList();
        return new LockingStatement(
                r.getSQLType() != SQLType.SELECT_FOR_UPDATE,
                r.getTableName(),
                r.getTableName() + " " + Objects.toString(r.getTableAlias(), ""),
                where,
                order + " " + limit,
                parameters,
                equalities(where, dbType));
    }

    /** Gives each parameter its index as its value, so that the result of parsing suits every execution. */
    private static ParametersHolder indexesOf(String sql) {
        Map<Integer, ArrayList<Object>> indexes = new HashMap<>();
        for (int i = countParameters(sql); i > 0; i--) {
            indexes.put(i, new ArrayList<>(List.of(i)));
        }
        return () -> indexes;
    }

    private static Map<String, Operand> equalities(String where, String dbType) {
        String outermost = withoutGroups(withoutStrings(where));
        if (where.contains("\\") || NO_CONJUNCTION.matcher(outermost).find()) {
            return Map.of();
        }
        Map<String, Operand> equalities = new HashMap<>();
        int seen = 0;
        for (String term : AND.split(outermost, -1)) {
            Matcher equality = EQUALITY.matcher(term.strip());
            if (equality.matches()) {
                String column = ColumnUtils.delEscape(equality.group(1), dbType).toLowerCase(Locale.ROOT);
                equalities.put(column, new Operand(equality.group(2), seen));
            }
            seen += countParameters(term);
        }
        return equalities;
    }

    private static String withoutStrings(String sql) {
        return STRING.matcher(sql).replaceAll("''");
    }

    /** Leaves only the parameters of what is in parentheses. */
    private static String withoutGroups(String condition) {
        String rest = GROUP.matcher(condition).replaceAll(g -> "[" + "?".repeat(countParameters(g.group())) + "]");
        return rest.equals(condition) ? rest : withoutGroups(rest);
    }

    private static int countParameters(String sql) {
        return (int) sql.chars().filter(c -> c == '?').count();
    }
}
