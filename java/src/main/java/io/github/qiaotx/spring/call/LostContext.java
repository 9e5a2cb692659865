package io.github.qiaotx.spring.call;

import io.github.qiaotx.spring.seata.Coordinator;
import io.github.qiaotx.spring.seata.Hazard;
import io.github.qiaotx.spring.support.Throttle;

/** Reports work that runs outside of its global transaction because of the way in which the application is built. */
public final class LostContext {
    private static final Throttle THROTTLE = new Throttle();

    private LostContext() {}

    /** Reports a cause, at most once a minute. */
    public static void report(String xid, String cause) {
        if (Coordinator.isInUse() && THROTTLE.allows(cause)) {
            Hazard.OUTSIDE_TRANSACTION.report(xid, cause);
        }
    }
}
