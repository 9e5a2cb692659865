package io.github.qiaotx.spring.call;

import io.github.qiaotx.spring.seata.Hazard;

/**
 * Detects calls that an application makes after it has rolled a transaction back manually. Seata unbinds the XID at the
 * rollback, so the work of a later call commits outside of the transaction.
 *
 * <p>A rollback is recognized as manual when the same thread ends the transaction a second time, as
 * {@code @GlobalTransactional} does, or returns from its handler. The call may be deliberate, so it is reported but
 * never refused.
 */
public final class ManualRollback {
    private static final ThreadLocal<ManualRollback> LAST = new ThreadLocal<>();

    private final String xid;

    /** The name of the first call after the rollback, or null. */
    private final String call;

    private ManualRollback(String xid, String call) {
        this.xid = xid;
        this.call = call;
    }

    /** Records that the current thread has rolled a transaction back. */
    public static void rolledBack(String xid) {
        LAST.set(new ManualRollback(xid, null));
    }

    /**
     * Reports a hazard if the current thread has rolled this transaction back and has made a call since. Call it when
     * the thread ends the transaction or returns from its handler.
     */
    public static void leaving(String xid) {
        if (!happened(xid)) {
            return;
        }
        String call = LAST.get().call;
        LAST.remove();
        if (call != null) {
            Hazard.LOST_XID.report(
                    xid,
                    "the call " + call + " followed a manual rollback, so its work has committed alone;"
                            + " throw an exception instead, or return at once");
        }
    }

    static boolean happened(String xid) {
        return LAST.get() != null && LAST.get().xid.equals(xid);
    }

    static void calling(String name) {
        ManualRollback last = LAST.get();
        if (last != null && last.call == null) {
            LAST.set(new ManualRollback(last.xid, name));
        }
    }
}
