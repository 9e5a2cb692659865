package io.github.qiaotx.spring.save;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.junit.jupiter.api.Test;

class ReadMemoryTest {
    private static final int CAPACITY = 100_000;
    private static final String TABLE = "stock";

    private final ReadMemory memory = new ReadMemory(CAPACITY, xid -> xid.startsWith("running"));

    private void read(String xid, long id) {
        memory.add(xid, TABLE, Events.read(Events.load(1, false), this, id, 10));
    }

    private boolean remembers(String xid, long id) {
        return memory.history(xid, TABLE, Events.KEYS, Events.KEYS.identityOf("stock:" + id), Map.of(), Map.of())
                .hasRead("n");
    }

    @Test
    void aRunningTransactionOutlastsThoseThatMayHaveEnded() {
        read("running", 1);
        for (int i = 0; i < 1000; i++) {
            read("other" + i, 1);
        }
        assertThat(remembers("running", 1)).isTrue();
        assertThat(remembers("other999", 1)).isTrue();
        assertThat(remembers("other0", 1)).isFalse();
        assertThat(memory.hasForgotten("other0", TABLE, "n")).isTrue();
    }

    @Test
    void aLargeJobKeepsItsLatestRowsAndSparesSmallTransactions() {
        read("small", 1);
        memory.add("running job", "settings", Events.read(Events.load(1, false), this, 1, 10));
        for (int id = 0; id < 10_000; id++) {
            read("running job", id);
            assertThat(remembers("running job", id)).isTrue();
        }
        assertThat(remembers("running job", 0)).isFalse();
        assertThat(remembers("small", 1)).isTrue();
        assertThat(memory.hasForgotten("running job", TABLE, "n")).isTrue();
        assertThat(memory.hasForgotten("running job", TABLE, "state")).isFalse();
        assertThat(memory.hasForgotten("running job", "settings", "n")).isFalse();
    }

    @Test
    void everyReadIsRememberedOrKnownToBeForgotten() {
        Random random = new Random(1);
        List<Map.Entry<String, Long>> reads = new ArrayList<>();
        for (long id = 0; id < 5000; id++) {
            String xid = (random.nextBoolean() ? "running" : "other") + random.nextInt(30);
            read(xid, id);
            reads.add(Map.entry(xid, id));
            assertThat(memory.size()).isLessThanOrEqualTo(CAPACITY);

            Map.Entry<String, Long> earlier = reads.get(random.nextInt(reads.size()));
            assertThat(remembers(earlier.getKey(), earlier.getValue())
                            || memory.hasForgotten(earlier.getKey(), TABLE, "n"))
                    .isTrue();
        }
        reads.forEach(read -> memory.end(read.getKey()));
        assertThat(memory.size()).isZero();
    }
}
