package io.github.qiaotx.spring.lock;

import java.util.HashMap;
import java.util.Map;
import org.apache.seata.sqlparser.struct.ColumnMeta;
import org.apache.seata.sqlparser.struct.IndexMeta;
import org.apache.seata.sqlparser.struct.IndexType;
import org.apache.seata.sqlparser.struct.TableMeta;

/** Builds Seata's descriptions of tables and arguments. */
final class Tables {
    private Tables() {}

    static Table withKey(String name, int type, String... columns) {
        TableMeta table = new TableMeta();
        table.setTableName(name);
        IndexMeta key = new IndexMeta();
        key.setIndextype(IndexType.PRIMARY);
        table.getAllIndexes().put("PRIMARY", key);
        for (String columnName : columns) {
            ColumnMeta column = new ColumnMeta();
            column.setColumnName(columnName);
            column.setDataType(type);
            table.getAllColumns().put(columnName, column);
            key.getValues().add(column);
        }
        return new Table(table);
    }

    static Map<Integer, Object> arguments(Object... values) {
        Map<Integer, Object> arguments = new HashMap<>();
        for (Object value : values) {
            arguments.put(arguments.size() + 1, value);
        }
        return arguments;
    }
}
