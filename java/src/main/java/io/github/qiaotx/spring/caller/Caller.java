package io.github.qiaotx.spring.caller;

import io.github.qiaotx.spring.support.Background;
import io.github.qiaotx.spring.support.Binding;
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
    /** The time-out of a caller that never gives up, and any other limit that does not apply. */
    public static final long NEVER = TimeUnit.DAYS.toMillis(1);

    /** The time-out of a caller that has not said when it gives up. */
    public static final long UNKNOWN = -1;

    /** The rest of the handler gets half of the time-out, but no more than this. */
    private static final long MAX_TIME_FOR_WORK = 1000;

    /** The request and the reply are assumed to travel for a tenth of the time-out, but no longer than this. */
    private static final long MAX_TIME_IN_TRANSIT = 100;

    /** How long Seata's client polls for a lock by default, before it fails the statement. */
    private static final long SEATA_POLLING = 300;

    private static final ThreadLocal<Caller> BOUND = new ThreadLocal<>();

    private final LongSupplier clock;
    private final long timeout;

    /** When waits for rows end. */
    private final long queueLimit;

    /** When a reply is too late for this caller, or for one further up. */
    private final long replyLimit;

    /** How long the request, and the services that it has called, have queued. */
    private long delay;

    private Future<?> lateAction;
    private volatile boolean answered;

    Caller(long timeout, long upstreamQueueLimit, long upstreamReplyLimit, boolean checked, LongSupplier clock) {
        long ownQueueLimit = NEVER;
        long ownReplyLimit = NEVER;
        if (timeout == UNKNOWN) {
            ownQueueLimit = checked ? NEVER : 0;
        } else if (timeout < NEVER) {
            ownQueueLimit = timeout - Math.min(timeout / 2, MAX_TIME_FOR_WORK);
            ownReplyLimit = timeout - Math.min(timeout / 10, MAX_TIME_IN_TRANSIT);
        }
        this.clock = clock;
        this.timeout = timeout == UNKNOWN ? NEVER : timeout;
        this.queueLimit = Math.min(ownQueueLimit, upstreamQueueLimit);
        this.replyLimit = Math.min(ownReplyLimit, upstreamReplyLimit);
    }

    /**
     * Describes the caller of a request that has just arrived.
     *
     * @param timeout when the caller gives up, {@link #NEVER} or {@link #UNKNOWN}
     * @param upstreamQueueLimit the caller's own {@link #timeToQueue}, or {@link #NEVER}
     * @param upstreamReplyLimit the caller's own {@link #timeToReply}, or {@link #NEVER}
     * @param checked whether the request has joined a checked transaction, which rolls back if a call writes twice
     */
    public static Caller of(long timeout, long upstreamQueueLimit, long upstreamReplyLimit, boolean checked) {
        long arrival = System.nanoTime();
        LongSupplier clock = () -> TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - arrival);
        return new Caller(timeout, upstreamQueueLimit, upstreamReplyLimit, checked, clock);
    }

    /** Describes the caller of a request that has joined no transaction. */
    public static Caller of(long timeout) {
        return of(timeout, NEVER, NEVER, false);
    }

    /** Returns the caller of the request that the current thread handles, or else one that never gives up. */
    public static Caller current() {
        Caller bound = BOUND.get();
        return bound != null ? bound : of(NEVER);
    }

    /** Declares that the current thread handles this caller's request. */
    public Binding bind() {
        return Binding.of(BOUND, this);
    }

    /** Returns how much longer the request, and the services that it calls, may queue for rows; or {@link #NEVER}. */
    public long timeToQueue() {
        return timeUntil(queueLimit);
    }

    /** Returns whether the request could not queue from the start, as for an unknown time-out. */
    public boolean forbidsQueueing() {
        return queueLimit == 0;
    }

    /** Returns the time until a reply is too late, or {@link #NEVER}. */
    public long timeToReply() {
        return answered ? NEVER : timeUntil(replyLimit);
    }

    private long timeUntil(long limit) {
        return limit >= NEVER ? NEVER : Math.max(limit - clock.getAsLong(), 0);
    }

    /** Returns whether the caller has certainly stopped waiting for the reply. */
    public boolean hasGivenUp() {
        return !answered && timeout < NEVER && clock.getAsLong() >= timeout;
    }

    /** Records the time that the request, or a service that it has called, has spent in the queue. */
    public synchronized void addDelay(long millis) {
        delay += millis;
    }

    public synchronized long delay() {
        return delay;
    }

    /**
     * Returns whether a reply would be too late now, and the queue is to blame: without it, the request would have been
     * in time or would have failed. A long job whose caller ignores the time-out is late for another reason.
     */
    public synchronized boolean isLateBecauseOfDelay() {
        return delay > 0 && timeToReply() == 0 && (delay > SEATA_POLLING || clock.getAsLong() - delay < timeout);
    }

    /** Runs an action just before a reply is too late, unless the reply has begun by then. Only the first action counts. */
    public synchronized void whenLate(Runnable action) {
        long time = timeToReply();
        if (lateAction == null && time < NEVER) {
            lateAction = Background.after(time, action);
        }
    }

    /** Records that the reply has begun, so that the caller's time-out is no longer a concern. */
    public synchronized void answered() {
        answered = true;
        if (lateAction != null) {
            lateAction.cancel(false);
        }
    }
}
