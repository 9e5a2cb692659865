package io.github.qiaotx.spring;

import java.time.Duration;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;

/**
 * The properties below {@code qiao}. META-INF/spring-configuration-metadata.json describes them for editors.
 *
 * <p>Each is bound by its own name. Binding the prefix to an object fails if an environment variable is named QIAO.
 */
public final class QiaoProperties {
    /** The default of the Go SDK's LockWait. Callers that waited longer would make those of Go fail. */
    private static final Duration DEFAULT_LOCK_WAIT = Duration.ofSeconds(3);

    /** A wait is one request, and Seata's client gives a request 15 seconds by default. */
    private static final Duration MAX_LOCK_WAIT = Duration.ofSeconds(10);

    private final Binder binder;

    private QiaoProperties(Binder binder) {
        this.binder = binder;
    }

    static QiaoProperties of(Environment environment) {
        return new QiaoProperties(Binder.get(environment));
    }

    /** Returns false if the service is to run as it would without the starter. */
    public boolean enabled() {
        return get("qiao.enabled", Boolean.class, true);
    }

    /** Returns whether the transactions that this service begins roll back if they have work without a receipt. */
    public boolean checked() {
        return get("qiao.checked", Boolean.class, false);
    }

    /** Returns whether those transactions roll back if a called service has hidden an exception behind status 200. */
    public boolean refuseHiddenErrors() {
        return get("qiao.refuse-hidden-errors", Boolean.class, false);
    }

    /** Returns the SpEL expression for a transaction's business key, such as {@code #orderId}, or an empty text. */
    public String businessKey() {
        return get("qiao.business-key", String.class, "");
    }

    /** Returns the longest time that a statement queues for rows. Zero turns the queue off. */
    public Duration lockWait() {
        Duration wait = get("qiao.lock-wait", Duration.class, DEFAULT_LOCK_WAIT);
        if (wait.isNegative() || wait.compareTo(MAX_LOCK_WAIT) > 0) {
            throw new IllegalArgumentException("qiao.lock-wait is " + wait.toMillis()
                    + "ms; set it to at most 10s, or to 0 to turn the lock queue off");
        }
        return wait;
    }

    private <T> T get(String name, Class<T> type, T defaultValue) {
        return binder.bind(name, type).orElse(defaultValue);
    }
}
