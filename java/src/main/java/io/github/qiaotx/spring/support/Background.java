package io.github.qiaotx.spring.support;

import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;

/** Runs the starter's background work on daemon threads, which end when they are idle. */
public final class Background {
    public static final ExecutorService THREADS = Executors.newCachedThreadPool(daemons("qiao-"));

    private static final ScheduledThreadPoolExecutor TIMER = newTimer();

    private Background() {}

    /** Runs a task after a delay, unless the result is cancelled first. The task may block. */
    public static Future<?> after(long millis, Runnable task) {
        return TIMER.schedule(() -> THREADS.execute(task), millis, TimeUnit.MILLISECONDS);
    }

    private static ScheduledThreadPoolExecutor newTimer() {
        ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, daemons("qiao-timer-"));
        timer.setRemoveOnCancelPolicy(true);
        timer.setKeepAliveTime(1, TimeUnit.MINUTES);
        timer.allowCoreThreadTimeOut(true);
        return timer;
    }

    private static ThreadFactory daemons(String namePrefix) {
        CustomizableThreadFactory threads = new CustomizableThreadFactory(namePrefix);
        threads.setDaemon(true);
        return threads;
    }
}
