package io.github.qiaotx.spring.lock;

import static org.assertj.core.api.Assertions.assertThat;

import java.sql.Types;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.seata.sqlparser.struct.TableMeta;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class LockingStatementTest {
    private static final TableMeta STOCK = Tables.withKey("stock", Types.BIGINT, "id");

    private static LockingStatement parse(String sql) {
        return LockingStatement.parse(sql, "mysql").get(0);
    }

    private static Set<String> named(TableMeta table, String sql, Object... arguments) {
        LockingStatement statement = parse(sql);
        return RowFinder.named(table, statement, statement.batch(Tables.arguments(arguments)));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "UPDATE stock SET n = ? WHERE n > ? AND id = ?",
                "UPDATE stock s SET n = ? WHERE (n > ? OR n IS NULL) AND s.`ID`=?",
                "UPDATE stock SET n = ? WHERE note = 'a? OR b' AND IFNULL(n, ?) > 0 AND id = ? LIMIT 1",
                "DELETE FROM stock WHERE id = 7",
                "select * from stock where id=7 and ends > now() for update"
            })
    void takesTheKeyFromAConjunction(String sql) {
        assertThat(LockingStatement.mayLock(sql)).isTrue();
        assertThat(named(STOCK, sql, 5, 6, 7L)).containsExactly("stock:7");
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "id = 1 OR n = 2",
                "id = 1 AND n = 2 OR n = 3",
                "id = 1 AND n = 2 XOR n = 3",
                "id = 1 AND n = 2 || n = 3",
                "n = 1 AND NOT (n = 2 AND id = 1 AND n = 3)",
                "n = 1 AND IF(n = 2 AND id = 1 AND n = 3, 0, 1)",
                "note = 'x AND id = 1 AND y'",
                "id = 1 + n",
                "id = 1.5",
                "id = '1'",
                "id >= 1",
                "parent_id = 1"
            })
    void takesNoKeyThatARowNeedNotHave(String where) {
        assertThat(named(STOCK, "DELETE FROM stock WHERE " + where)).isEmpty();
    }

    @Test
    void takesNoKeyThatTheDatabaseMaySpellDifferently() {
        String sql = "DELETE FROM stock WHERE id = ?";
        assertThat(named(STOCK, sql, "07")).isEmpty();
        assertThat(named(Tables.withKey("stock", Types.VARCHAR, "id"), sql, 7)).isEmpty();
        assertThat(named(Tables.withKey("stock", Types.DECIMAL, "id"), sql, 7)).isEmpty();
    }

    @Test
    void needsEveryColumnOfTheKey() {
        TableMeta table = Tables.withKey("stock", Types.INTEGER, "a", "b");
        assertThat(named(table, "DELETE FROM stock WHERE b = ? AND a = ?", 2, 1))
                .containsExactly("stock:1_2");
        assertThat(named(table, "DELETE FROM stock WHERE a = ?", 1)).isEmpty();
    }

    @Test
    void takesAKeyForEachEntryOfABatch() {
        LockingStatement statement = parse("UPDATE stock SET n = ? WHERE id = ?");
        var batch = statement.batch(Map.of(1, List.<Object>of(0, 0), 2, List.<Object>of(7, 8)));
        assertThat(RowFinder.named(STOCK, statement, batch)).containsExactly("stock:7", "stock:8");
    }

    @Test
    void findsEachStatementOfAText() {
        assertThat(LockingStatement.parse("DELETE FROM a WHERE id = 1; DELETE FROM b WHERE id = 2", "mysql"))
                .extracting(LockingStatement::table)
                .containsExactly("a", "b");
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "SELECT * FROM stock WHERE note = 'update'",
                "INSERT INTO stock (id) VALUES (1) ON DUPLICATE KEY UPDATE n = 1",
                "UPDATE stock s JOIN item i ON i.id = s.id SET s.n = 1 WHERE i.id = 1",
                "SELECT * FROM stock WHERE id = 1 FOR UPDATE NOWAIT",
                "SELECT * FROM stock WHERE id = 1 FOR UPDATE SKIP LOCKED"
            })
    void leavesOtherStatementsAlone(String sql) {
        assertThat(LockingStatement.parse(sql, "mysql")).isEmpty();
    }

    @Test
    void asksForTheSameRowsWithoutLocks() {
        LockingStatement statement = parse("UPDATE stock s SET n = ? WHERE s.code = ? ORDER BY s.n LIMIT ?");
        assertThat(statement.query(List.of("id"), 1))
                .isEqualToIgnoringWhitespace("SELECT id FROM stock s WHERE (s.code = ?) ORDER BY s.n LIMIT ?");
        assertThat(statement.parameters()).containsExactly(2, 3);
    }

    @Test
    void repeatsNoConditionThatMayHaveAnEffect() {
        assertThat(parse("DELETE FROM stock WHERE n IN (1, 2) AND ends < NOW() AND mail = 'a@b(c)'")
                        .isRepeatable())
                .isTrue();
        assertThat(parse("DELETE FROM stock WHERE n = take_next()").isRepeatable())
                .isFalse();
        assertThat(parse("DELETE FROM stock WHERE n = @n").isRepeatable()).isFalse();
    }
}
