package io.github.qiaotx.spring.lock;

import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;

/** Runs what a statement must not be kept waiting by. The threads end when they are idle. */
final class Background {
    static final ExecutorService THREADS = create();

    private Background() {}

    private static ExecutorService create() {
        CustomizableThreadFactory threads = new CustomizableThreadFactory("qiao-lock-queue-");
        threads.setDaemon(true);
        return Executors.newCachedThreadPool(threads);
    }
}
