package io.github.qiaotx.spring.caller;

import io.github.qiaotx.spring.support.Background;
import io.github.qiaotx.spring.support.Binding;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;

/**
 * How long the caller of a request waits for the reply, and so how long the request may queue for rows.
 *
 * <p>A caller that times out often repeats its request, as Dubbo does after one second. If the first attempt then gets
 * its rows, both attempts write. So a wait for rows has to end early enough for the handler to reply in time.
 *
 * <p>All times are milliseconds, counted from the request's arrival.
 */
public final class Caller {
    /** The time-out of a caller that never gives up, and the queue limit of a request that has none. */
    public static final long NEVER = TimeUnit.DAYS.toMillis(1);

    /** The time-out of a caller that has not said when it gives up. */
    public static final long UNKNOWN = -1;

    /** The rest of the handler gets half of the time-out, but no more than this. */
    private static final long MAX_TIME_FOR_WORK = 1000;

    /** The request and the reply are assumed to travel for a tenth of the time-out, but no longer than this. */
    private static final long MAX_TIME_IN_TRANSIT = 100;

    private static final ThreadLocal<Caller> BOUND = new ThreadLocal<>();

    private final LongSupplier clock;
    private final long timeout;
    private final long queueLimit;
    private final Map<String, Future<?>> rollbackByXid = new HashMap<>();
    private volatile boolean answered;

    Caller(long timeout, long queueLimit, LongSupplier clock) {
        this.clock = clock;
        this.timeout = timeout;
        this.queueLimit = queueLimit;
    }

    /**
     * Describes the caller of a request that has just arrived.
     *
     * @param timeout when the caller gives up, {@link #NEVER} or {@link #UNKNOWN}
     * @param upstreamLimit the queue limit that the caller has passed on from its own callers, or {@link #NEVER}
     * @param checked whether the request has joined a checked transaction, which rolls back if a call writes twice
     */
    public static Caller of(long timeout, long upstreamLimit, boolean checked) {
        long arrival = System.nanoTime();
        return new Caller(
                timeout == UNKNOWN ? NEVER : timeout,
                Math.min(queueLimit(timeout, checked), upstreamLimit),
                () -> TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - arrival));
    }

    /** Describes the caller of work that belongs to no known request. It could give up at any time. */
    public static Caller unknown() {
        return of(UNKNOWN, NEVER, false);
    }

    static long queueLimit(long timeout, boolean checked) {
        if (timeout == UNKNOWN) {
            return checked ? NEVER : 0;
        }
        return timeout >= NEVER ? NEVER : timeout - Math.min(timeout / 2, MAX_TIME_FOR_WORK);
    }

    /** Returns the caller of the request that the current thread handles, or else one that never gives up. */
    public static Caller current() {
        Caller bound = BOUND.get();
        return bound != null ? bound : of(NEVER, NEVER, false);
    }

    /** Declares that the current thread handles this caller's request. */
    public Binding bind() {
        return Binding.of(BOUND, this);
    }

    /** Returns how much longer the request, and the services that it calls, may queue for rows; or {@link #NEVER}. */
    public long timeToQueue() {
        return queueLimit >= NEVER ? NEVER : Math.max(queueLimit - clock.getAsLong(), 0);
    }

    /**
     * Returns how long a statement may wait now.
     *
     * @param polling how long Seata's client would poll without the starter. A wait of that length adds no risk, so it
     *     is allowed past the queue limit. Even then it ends before the caller gives up.
     */
    public long allowedWait(long polling) {
        long wait = Math.max(timeToQueue(), polling);
        long timeToReply = timeToReply();
        return timeToReply > 0 ? Math.min(wait, timeToReply) : polling;
    }

    /** Returns whether the caller has certainly stopped waiting for the reply. */
    public boolean hasGivenUp() {
        return hasDeadline() && clock.getAsLong() >= timeout;
    }

    /** Has a transaction rolled back just before the caller gives up, unless the reply has begun by then. */
    public synchronized void rollBackIfLate(String xid, Runnable rollback) {
        if (hasDeadline()) {
            rollbackByXid.computeIfAbsent(xid, unused -> Background.after(timeToReply(), rollback));
        }
    }

    /** Records that the reply has begun, so that the caller's time-out is no longer a concern. */
    public synchronized void answered() {
        answered = true;
        rollbackByXid.values().forEach(rollback -> rollback.cancel(false));
    }

    private boolean hasDeadline() {
        return timeout < NEVER && !answered;
    }

    /** Returns the time until a reply is too late. It is negative after that. */
    private long timeToReply() {
        return hasDeadline() ? timeout - Math.min(timeout / 10, MAX_TIME_IN_TRANSIT) - clock.getAsLong() : NEVER;
    }
}
