package io.github.qiaotx.spring.save;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.qiaotx.spring.save.RowHistory.Reloads;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class RowHistoryTest {
    /**
     * Plays a script on the column n of one row. "load 10", "list 10" and "lock 10" are queries that return 10, and
     * "write 10 9" is a change from 10 to 9.
     */
    private static RowHistory play(String script) {
        LocalTransaction local = new LocalTransaction();
        List<Event> events = new ArrayList<>();
        for (String step : script.split("; ", -1)) {
            String[] words = step.split(" ", -1);
            switch (words[0]) {
                case "load", "list", "lock" -> {
                    Load load = Events.load(words[0].equals("list") ? 2 : 1, words[0].equals("lock"));
                    events.add(Events.read(load, local.attempt(), 1, Long.parseLong(words[1])));
                }
                case "write" -> {
                    Change change = Events.change(local.attempt(), Long.parseLong(words[1]), Long.parseLong(words[2]));
                    local.add(change);
                    events.add(change);
                }
                case "refused" -> events.add(Change.refused(1));
                case "commit" -> local.commit();
                case "rollback" -> local.rollBack();
                default -> throw new IllegalArgumentException(step);
            }
        }
        return new RowHistory(events);
    }

    @ParameterizedTest
    @CsvSource({
        "load 10, 10, SINGLE_ROWS, false",
        "load 10, 7, SINGLE_ROWS, true",
        "load 10; load 7, 7, SINGLE_ROWS, false",
        "load 10; load 7, 7, NONE, true",
        "load 10; lock 7, 7, NONE, false",
        "load 10; list 7, 7, SINGLE_ROWS, true",
        "load 10; list 7, 7, ALL, false",
        "load 10; list 7, 10, SINGLE_ROWS, true",
        "load 10; write 10 9, 9, NONE, false",
        "load 10; write 7 6, 6, SINGLE_ROWS, true",
        "load 10; write 7 6; list 6, 6, NONE, false",
        "load 10; write 10 9; commit; rollback, 9, NONE, false",
        "load 10; write 10 9; rollback, 10, NONE, false",
        // Seata repeats an autocommit statement, after another transaction has made the same change.
        "load 10; write 10 9; rollback, 9, SINGLE_ROWS, true",
        "load 10; write 10 9; list 9; rollback, 10, NONE, false",
        "load 10; refused, 7, SINGLE_ROWS, true",
        "load 10; refused; rollback; list 7, 7, NONE, false"
    })
    void decidesWhetherASaveIsStale(String script, long current, Reloads reloads, boolean stale) {
        assertThat(play(script)
                        .contradicted("n", Fingerprints.of(current), reloads)
                        .isPresent())
                .isEqualTo(stale);
    }
}
