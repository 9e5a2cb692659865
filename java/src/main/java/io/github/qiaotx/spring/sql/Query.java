package io.github.qiaotx.spring.sql;

import java.sql.ResultSetMetaData;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;

/** A parsed {@code SELECT}: its tables, and the origin of each column of its result. */
public final class Query {
    static final String ALL_COLUMNS = "*";

    /** One occurrence of a table in the {@code FROM} clause. A self-join has two. */
    public static final class Source {
        public final String table;
        public final Equalities equalities = new Equalities();
        final String alias;

        Source(String table, String alias) {
            this.table = table;
            this.alias = alias;
        }

        boolean isNamed(String qualifier) {
            return alias != null ? alias.equals(qualifier) : table.equals(qualifier) || table.endsWith("." + qualifier);
        }
    }

    /** A column of a table. In the select list, its source is null if the SQL does not say which table has it. */
    public static final class Column {
        public final Source source;
        public final String name;

        Column(Source source, String name) {
            this.source = source;
            this.name = name;
        }
    }

    final List<Source> sources = new ArrayList<>();

    /** The select list. An item is null if it is an expression, or a column of a subquery. */
    final List<Column> items = new ArrayList<>();

    boolean locking;

    /** Returns whether the query has {@code FOR UPDATE}. */
    public boolean isLocking() {
        return locking;
    }

    /** Returns whether the select list has a table's column, and not only expressions such as {@code COUNT(*)}. */
    public boolean selectsColumns() {
        return items.stream().anyMatch(Objects::nonNull);
    }

    /** Returns the origin of each column of a result. An element is null if it is not simply a table's column. */
    public Column[] columns(ResultSetMetaData result) throws SQLException {
        Column[] columns = new Column[result.getColumnCount()];
        int firstStar = items.size();
        int lastStar = -1;
        for (int i = 0; i < items.size(); i++) {
            if (items.get(i) != null && items.get(i).name.equals(ALL_COLUMNS)) {
                firstStar = Math.min(firstStar, i);
                lastStar = i;
            }
        }
        int expansion = columns.length - items.size();
        if (expansion < 0 || (lastStar < 0 && expansion > 0)) { // a proxy has rewritten the query
            return columns;
        }
        for (int i = 0; i < columns.length; i++) {
            Column column;
            if (i < firstStar) {
                column = items.get(i);
            } else if (i > lastStar + expansion) {
                column = items.get(i - expansion);
            } else {
                Source source = firstStar == lastStar ? items.get(firstStar).source : null;
                column = new Column(source, Names.normalize(result.getColumnName(i + 1)));
            }
            columns[i] = column == null || column.source != null ? column : locate(column.name, result, i + 1);
        }
        return columns;
    }

    /** Asks the driver for a column's table. The result is null unless the query has that table exactly once. */
    private Column locate(String name, ResultSetMetaData result, int index) throws SQLException {
        String table = Names.normalize(String.valueOf(result.getTableName(index)));
        List<Source> candidates = sources.stream()
                .filter(source -> source.table.equals(table) || source.table.endsWith("." + table))
                .collect(Collectors.toList());
        return candidates.size() == 1 ? new Column(candidates.get(0), name) : null;
    }
}
