package io.github.qiaotx.spring.caller;

import io.github.qiaotx.spring.support.Background;
import io.github.qiaotx.spring.support.Binding;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;

/**
 * Tracks how long the caller of a request waits for the reply, and derives how long the request may queue for rows.
 *
 * <p>A caller that times out often repeats its request, as Dubbo does after one second. If the first attempt then gets
 * its rows, both attempts write. So a wait for rows has to end early enough for the handler to reply in time. For
 * example, with a timeout of 1,000 ms, waits end after 500 ms, and a reply is too late after 900 ms.
 *
 * <p>All times are in milliseconds, counted from the request's arrival.
 */
public final class Caller {
    /** The timeout of a caller that never gives up. It also stands for any other limit that does not apply. */
    public static final long NEVER = TimeUnit.DAYS.toMillis(1);

    /** The timeout of a caller that has not said when it gives up. */
    public static final long UNKNOWN = -1;

    /** Half of the timeout is reserved for the handler's work after a wait, but no more than this. */
    private static final long MAX_TIME_FOR_WORK = 1000;

    /** The request and the reply are assumed to travel for a tenth of the timeout, but no longer than this. */
    private static final long MAX_TIME_IN_TRANSIT = 100;

    /** How long Seata's client polls for a lock by default, before it fails the statement. */
    public static final long SEATA_POLLING = 300;

    private static final ThreadLocal<Caller> BOUND = new ThreadLocal<>();

    private final LongSupplier clock;
    private final long timeout;

    /** The time at which waits for rows must end. */
    private final long queueLimit;

    /** The time at which a reply is too late, for the direct caller or for any caller upstream of it. */
    private final long replyLimit;

    /** The total time that the request, and the services that it has called, have spent in the lock queue. */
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
     * Creates the caller of a request that has just arrived.
     *
     * @param timeout the time after which the caller gives up, {@link #NEVER} or {@link #UNKNOWN}
     * @param upstreamQueueLimit the caller's own {@link #timeToQueue}, or {@link #NEVER}
     * @param upstreamReplyLimit the caller's own {@link #timeToReply}, or {@link #NEVER}
     * @param checked whether the request has joined a checked transaction, which rolls back if a call writes twice
     */
    public static Caller of(long timeout, long upstreamQueueLimit, long upstreamReplyLimit, boolean checked) {
        long arrival = System.nanoTime();
        LongSupplier clock = () -> TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - arrival);
        return new Caller(timeout, upstreamQueueLimit, upstreamReplyLimit, checked, clock);
    }

    /** Creates the caller of a request that is not part of a global transaction. */
    public static Caller of(long timeout) {
        return of(timeout, NEVER, NEVER, false);
    }

    /** Returns the caller of the current thread's request. Outside of a request, it returns a caller without limits. */
    public static Caller current() {
        Caller bound = BOUND.get();
        return bound != null ? bound : of(NEVER);
    }

    /** Binds this caller to the current thread, until the result is closed. */
    public Binding bind() {
        return Binding.of(BOUND, this);
    }

    /** Returns how much longer the request, and the services that it calls, may queue for rows; or {@link #NEVER}. */
    public long timeToQueue() {
        return timeUntil(queueLimit);
    }

    /** Returns whether the request had no time to queue even when it arrived, for example with an unknown timeout. */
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

    /** Returns whether the lock queue has delayed the request for longer than Seata alone would have polled. */
    public synchronized boolean isLongDelayed() {
        return delay > SEATA_POLLING;
    }

    /**
     * Returns whether a reply would now be too late because of the lock queue. The queue is the cause if the request
     * would have been in time, or would have failed, without it. This excludes a long job whose caller ignores the
     * timeout, because that job would be late anyway.
     */
    public synchronized boolean isLateBecauseOfDelay() {
        return delay > 0 && timeToReply() == 0 && (isLongDelayed() || clock.getAsLong() - delay < timeout);
    }

    /**
     * Schedules an action for the moment just before a reply is too late. The action is cancelled if the reply begins
     * earlier. Only the first action is scheduled, and later calls have no effect.
     */
    public synchronized void whenLate(Runnable action) {
        long time = timeToReply();
        if (lateAction == null && time < NEVER) {
            lateAction = Background.after(time, action);
        }
    }

    /** Records that the reply has begun, so that the caller's timeout no longer applies. */
    public synchronized void answered() {
        answered = true;
        if (lateAction != null) {
            lateAction.cancel(false);
        }
    }
}
