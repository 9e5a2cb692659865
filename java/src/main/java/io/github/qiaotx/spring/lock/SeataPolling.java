package io.github.qiaotx.spring.lock;

import org.apache.seata.config.ConfigurationFactory;
import org.apache.seata.core.context.GlobalLockConfigHolder;
import org.apache.seata.core.model.GlobalLockConfig;

/** Reads how Seata's client polls for a global lock, from the current method's annotation or from its configuration. */
final class SeataPolling {
    private static final int DEFAULT_TIMES = 30;
    private static final int DEFAULT_INTERVAL_MILLIS = 10;

    private SeataPolling() {}

    /** Returns how long Seata polls before it fails a statement. That is 300 ms by default. */
    static long millis() {
        GlobalLockConfig annotation = GlobalLockConfigHolder.getCurrentGlobalLockConfig();
        long times = annotation != null && annotation.getLockRetryTimes() >= 0
                ? annotation.getLockRetryTimes()
                : ConfigurationFactory.getInstance().getInt("client.rm.lock.retryTimes", DEFAULT_TIMES);
        long interval = annotation != null && annotation.getLockRetryInterval() > 0
                ? annotation.getLockRetryInterval()
                : ConfigurationFactory.getInstance().getInt("client.rm.lock.retryInterval", DEFAULT_INTERVAL_MILLIS);
        return Math.max(times * interval, 0);
    }

    /** Returns whether the annotation has {@code lockRetryTimes = 0}. */
    static boolean failsFast() {
        GlobalLockConfig annotation = GlobalLockConfigHolder.getCurrentGlobalLockConfig();
        return annotation != null && annotation.getLockRetryTimes() == 0;
    }
}
