package io.github.qiaotx.spring.lock;

import static org.assertj.core.api.Assertions.assertThat;

import java.sql.Types;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class LockingStatementTest {
    private static final Table STOCK = Tables.withKey("stock", Types.BIGINT, "id");

    private static LockingStatement parse(String sql) {
        return LockingStatement.parse(sql, "mysql").orElseThrow();
    }

    private static String locking(String where) {
        return "SELECT * FROM stock WHERE " + where + " FOR UPDATE";
    }

    private static Set<String> named(Table table, String sql, Object... arguments) {
        LockingStatement statement = parse(sql);
        return RowFinder.named(table, statement, statement.values(Tables.arguments(arguments)));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "SELECT n + ? FROM stock WHERE n > ? AND id = ? FOR UPDATE",
                "SELECT n + ? FROM stock s WHERE (n > ? OR n IS NULL) AND s.`ID`=? FOR UPDATE",
                "SELECT n + ? FROM stock WHERE note = 'a? OR b' AND IFNULL(n, ?) > 0 AND id = ? LIMIT 1 FOR UPDATE",
                "SELECT id, n FROM stock WHERE (id = 7) FOR UPDATE",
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
                "(id = 1 AND n = 2 OR n = 3) OR id = 2",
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
        assertThat(named(STOCK, locking(where))).isEmpty();
    }

    @Test
    void takesNoKeyThatTheDatabaseMaySpellDifferently() {
        String sql = locking("id = ?");
        assertThat(named(STOCK, sql, "07")).isEmpty();
        assertThat(named(Tables.withKey("stock", Types.VARCHAR, "id"), sql, 7)).isEmpty();
        assertThat(named(Tables.withKey("stock", Types.DECIMAL, "id"), sql, 7)).isEmpty();
    }

    @Test
    void needsEveryColumnOfTheKey() {
        Table table = Tables.withKey("stock", Types.INTEGER, "a", "b");
        assertThat(named(table, locking("b = ? AND a = ?"), 2, 1)).containsExactly("stock:1_2");
        assertThat(named(table, locking("a = ?"), 1)).isEmpty();
    }

    @Test
    void takesAKeyForEachEntryOfABatch() {
        assertThat(named(STOCK, locking("( n > ? AND id = ? ) or ( n > ? AND id = ? )"), 0, 7, 0, 8))
                .containsExactly("stock:7", "stock:8");
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "SELECT * FROM stock WHERE note = 'update'",
                "INSERT INTO stock (id) VALUES (1) ON DUPLICATE KEY UPDATE n = 1",
                "UPDATE stock SET n = 1 WHERE id = 1",
                "SELECT s.id FROM stock s JOIN item i ON i.id = s.id WHERE i.id = 1 FOR UPDATE"
            })
    void leavesOtherStatementsAlone(String sql) {
        assertThat(LockingStatement.parse(sql, "mysql")).isEmpty();
    }

    @ParameterizedTest
    @ValueSource(strings = {"NOWAIT", "SKIP LOCKED"})
    void knowsAStatementThatLimitsItsOwnWait(String clause) {
        assertThat(parse(locking("id = 1") + " " + clause).hasOwnWait()).isTrue();
        assertThat(parse(locking("note = '" + clause + "'")).hasOwnWait()).isFalse();
    }

    @Test
    void asksForTheSameRowsWithoutLocks() {
        LockingStatement statement =
                parse("SELECT n + ? FROM stock s WHERE s.code = ? ORDER BY s.n LIMIT ? FOR UPDATE");
        assertThat(statement.query(List.of("id")))
                .isEqualToIgnoringWhitespace("SELECT id FROM stock s WHERE s.code = ? ORDER BY s.n LIMIT ?");
        assertThat(statement.values(Tables.arguments(1, "a", 5))).containsExactly("a", 5);
    }

    @Test
    void repeatsNoConditionThatMayHaveAnEffect() {
        assertThat(parse(locking("n IN (1, 2) AND ends < NOW() AND mail = 'a@b(c)'"))
                        .isRepeatable())
                .isTrue();
        assertThat(parse(locking("n = take_next()")).isRepeatable()).isFalse();
        assertThat(parse(locking("n = @n")).isRepeatable()).isFalse();
    }
}
