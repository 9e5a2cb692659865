package io.github.qiaotx.spring.seata;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.seata.common.thread.NamedThreadFactory;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The signs that a transaction may not be atomic which only this process can see. */
public enum Hazard {
    LOST_XID("lost-xid"),
    ORPHAN_BRANCH("orphan-branch"),
    UNCHECKED_COMMIT("unchecked-commit");

    private static final Logger LOG = LoggerFactory.getLogger(Hazard.class);
    private static final int MAX_CAUSE = 1000;
    private static final Map<Hazard, Integer> UNSENT = new ConcurrentHashMap<>();
    private static final ScheduledExecutorService SENDER =
            Executors.newSingleThreadScheduledExecutor(new NamedThreadFactory("qiao-hazards", 1, true));

    private final String kind;

    Hazard(String kind) {
        this.kind = kind;
    }

    /** Logs a hazard, and tells the coordinator in the background. Further ones within a second are only counted. */
    @SuppressWarnings("FutureReturnValueIgnored") // send logs its own failure
    public void report(String xid, String cause) {
        if (UNSENT.merge(this, 1, Integer::sum) == 1) {
            LOG.warn("Hazard {} in transaction {}: {}", kind, xid, cause);
            SENDER.schedule(() -> send(xid, cause), 1, TimeUnit.SECONDS);
        }
    }

    private void send(String xid, String cause) {
        Map<String, String> head = Map.of(
                "qiao-hazard", kind,
                "qiao-cause", cause.substring(0, Math.min(cause.length(), MAX_CAUSE)),
                "qiao-count", UNSENT.remove(this).toString());
        try {
            Exchange.query(xid, "", head);
        } catch (TimeoutException | RuntimeException e) {
            LOG.warn("The coordinator could not be told of the hazard {} in transaction {}", kind, xid, e);
        }
    }
}
