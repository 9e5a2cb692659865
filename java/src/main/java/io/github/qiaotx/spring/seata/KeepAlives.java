package io.github.qiaotx.spring.seata;

import io.github.qiaotx.spring.support.Background;
import io.netty.channel.Channel;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.seata.core.protocol.transaction.GlobalLockQueryRequest;
import org.apache.seata.core.rpc.netty.TmNettyRemotingClient;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Tells the coordinator twice a second that the initiator of some transactions is alive. The coordinator rolls a
 * transaction back after five seconds without that message, so a dead process does not keep its rows until the timeout.
 *
 * <p>The starter does not announce the capability {@code keep-alive}, with which a node would close silent connections.
 */
public final class KeepAlives {
    private static final Logger LOG = LoggerFactory.getLogger(KeepAlives.class);
    private static final long INTERVAL_MILLIS = 500;

    /** A silence of this length may have ended a transaction. The coordinator's limit is five seconds. */
    private static final long FATAL_SILENCE_MILLIS = 4000;

    /** Keeps a message below the 32 KB that a value of the head map may have. */
    private static final int XIDS_PER_MESSAGE = 100;

    private static final Map<String, Lease> LEASES = new ConcurrentHashMap<>();
    private static final AtomicBoolean SCHEDULED = new AtomicBoolean();
    private static final AtomicBoolean RECONNECTING = new AtomicBoolean();

    /** The keep-alives of one transaction. Times are values of {@link System#nanoTime}. */
    private static final class Lease {
        final long timeoutEnd;
        private long lastSent = System.nanoTime();
        private long longestSilence;

        Lease(long timeoutMillis) {
            timeoutEnd = lastSent + TimeUnit.MILLISECONDS.toNanos(timeoutMillis);
        }

        synchronized void sent() {
            long now = System.nanoTime();
            longestSilence = Math.max(longestSilence, now - lastSent);
            lastSent = now;
        }

        synchronized long silenceMillis() {
            return TimeUnit.NANOSECONDS.toMillis(Math.max(longestSilence, System.nanoTime() - lastSent));
        }
    }

    private KeepAlives() {}

    /** Keeps a transaction alive until {@link #stop} or its timeout. */
    public static void start(String xid, long timeoutMillis) {
        LEASES.put(xid, new Lease(timeoutMillis));
        schedule();
    }

    public static void stop(String xid) {
        LEASES.remove(xid);
    }

    /** Explains a rollback, if this process has been silent for long enough to have caused it. */
    public static Optional<String> silence(String xid) {
        return Optional.ofNullable(LEASES.get(xid))
                .map(Lease::silenceMillis)
                .filter(millis -> millis >= FATAL_SILENCE_MILLIS)
                .map(
                        millis -> "this process was paused or disconnected for " + millis
                                + " ms, and the coordinator took"
                                + " it for dead; look for a long garbage collection or a debugger, and run the transaction again");
    }

    @SuppressWarnings("FutureReturnValueIgnored") // tick handles its own failures
    private static void schedule() {
        if (!LEASES.isEmpty() && SCHEDULED.compareAndSet(false, true)) {
            Background.after(INTERVAL_MILLIS, KeepAlives::tick);
        }
    }

    private static void tick() {
        try {
            long now = System.nanoTime();
            LEASES.values().removeIf(lease -> now - lease.timeoutEnd > 0);
            List<String> xids = new ArrayList<>(LEASES.keySet());
            for (int i = 0; i < xids.size(); i += XIDS_PER_MESSAGE) {
                send(xids.subList(i, Math.min(i + XIDS_PER_MESSAGE, xids.size())));
            }
        } catch (RuntimeException e) {
            LOG.warn("A keep-alive could not be sent", e);
        } finally {
            SCHEDULED.set(false);
            schedule();
        }
    }

    /** Sends to every connected node without waiting, so that a frozen node does not hold up the others. */
    private static void send(List<String> xids) {
        List<Channel> channels = Coordinator.initiatorChannels();
        if (channels.isEmpty()) {
            reconnect();
            return;
        }
        try (Exchange unused = Exchange.open(GlobalLockQueryRequest.class, "qiao-keep-alive", String.join(" ", xids))) {
            for (Channel channel : channels) {
                TmNettyRemotingClient.getInstance().sendAsyncRequest(channel, emptyQuery());
            }
        }
        xids.stream().map(LEASES::get).filter(lease -> lease != null).forEach(Lease::sent);
    }

    /** Makes Seata's client connect now, by sending it a request. By itself it tries only every ten seconds. */
    private static void reconnect() {
        if (!RECONNECTING.compareAndSet(false, true)) {
            return;
        }
        Background.THREADS.execute(() -> {
            try {
                TmNettyRemotingClient.getInstance().sendSyncRequest(emptyQuery());
            } catch (TimeoutException | RuntimeException e) {
                LOG.debug("No coordinator can be reached for keep-alives", e);
            } finally {
                RECONNECTING.set(false);
            }
        });
    }

    private static GlobalLockQueryRequest emptyQuery() {
        GlobalLockQueryRequest request = new GlobalLockQueryRequest();
        request.setLockKey("");
        return request;
    }
}
