package io.github.qiaotx.spring.sql;

import java.util.HashMap;
import java.util.Map;

/** The terms of a condition that fix a column's value, such as {@code id = ?} and {@code shop = 7}. */
public final class Equalities {
    private final Map<String, Object> literals = new HashMap<>();
    private final Map<String, Integer> parameters = new HashMap<>();

    void addLiteral(String column, Object value) {
        literals.put(column, value);
    }

    void addParameter(String column, int jdbcIndex) {
        parameters.put(column, jdbcIndex);
    }

    boolean has(String column) {
        return literals.containsKey(column) || parameters.containsKey(column);
    }

    /** Returns the value of each column, given the statement's parameters by their JDBC index. */
    public Map<String, Object> values(Map<Integer, Object> arguments) {
        Map<String, Object> values = new HashMap<>(literals);
        parameters.forEach((column, index) -> values.put(column, arguments.get(index)));
        return values;
    }
}
