package io.github.qiaotx.spring.seata;

import io.github.qiaotx.spring.support.Background;
import io.github.qiaotx.spring.support.Texts;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.LongAdder;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The signs that a transaction may not be atomic which only this process can see. */
public enum Hazard {
    LOST_XID,
    ORPHAN_BRANCH,
    LATE_WRITE,
    UNCHECKED_COMMIT,
    HIDDEN_ERROR,
    REFUSED_COMMIT;

    private static final Logger LOG = LoggerFactory.getLogger(Hazard.class);
    private static final int MAX_CAUSE = 1000;
    private static final long SEND_DELAY_MILLIS = 1000;
    private static final Map<Hazard, Integer> UNSENT = new ConcurrentHashMap<>();
    private static final Map<Hazard, LongAdder> TOTALS = new ConcurrentHashMap<>();

    /** Returns the hazard's name in logs and metrics, such as {@code lost-xid}. */
    public String kind() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }

    /** Returns how many hazards of this kind the process has seen. */
    public long total() {
        return counter().sum();
    }

    /** Counts a hazard that the coordinator has found itself, and so needs no report. */
    public void count() {
        counter().increment();
    }

    private LongAdder counter() {
        return TOTALS.computeIfAbsent(this, unused -> new LongAdder());
    }

    /** Logs a hazard, and tells the coordinator in the background. Further ones within a second are only counted. */
    @SuppressWarnings("FutureReturnValueIgnored") // send logs its own failure
    public void report(String xid, String cause) {
        count();
        if (UNSENT.merge(this, 1, Integer::sum) == 1) {
            LOG.warn("Hazard {} in transaction {}: {}", kind(), xid, cause);
            Background.after(SEND_DELAY_MILLIS, () -> send(xid, Texts.truncate(cause, MAX_CAUSE)));
        }
    }

    private void send(String xid, String cause) {
        String count = UNSENT.remove(this).toString();
        if (this == HIDDEN_ERROR && !Coordinator.supports("hidden-errors")) {
            return; // an older node would raise an alert for a kind that it does not know
        }
        try {
            Exchange.query(xid, "", "qiao-hazard", kind(), "qiao-cause", cause, "qiao-count", count);
        } catch (TimeoutException | RuntimeException e) {
            LOG.warn("The coordinator could not be told of the hazard {} in transaction {}", kind(), xid, e);
        }
    }
}
