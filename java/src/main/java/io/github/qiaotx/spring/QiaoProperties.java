package io.github.qiaotx.spring;

import java.time.Duration;
import java.util.Optional;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;

/**
 * The configuration properties with the prefix {@code qiao}. META-INF/spring-configuration-metadata.json describes them
 * for IDEs.
 *
 * <p>Each property is bound separately, by its full name, because binding the whole prefix to an object fails if an
 * environment variable is named QIAO.
 */
public final class QiaoProperties {
    /** The same default as the Go SDK's LockWait. If Java callers waited longer, they would make Go callers fail. */
    private static final Duration DEFAULT_LOCK_WAIT = Duration.ofSeconds(3);

    /**
     * The upper limit. A wait is a single request, and Seata's client times a request out after 15 seconds by default.
     */
    private static final Duration MAX_LOCK_WAIT = Duration.ofSeconds(10);

    private final Binder binder;

    private QiaoProperties(Binder binder) {
        this.binder = binder;
    }

    public static QiaoProperties of(Environment environment) {
        return new QiaoProperties(Binder.get(environment));
    }

    /** Returns whether the starter is enabled. If it is not, the service runs as it would without the starter. */
    public boolean enabled() {
        return get("qiao.enabled", Boolean.class, true);
    }

    /**
     * Returns whether all safeguards are on. Besides {@link #checked} and {@link #refuseHiddenErrors}, these are the
     * refusal of lost updates and of writes that miss their transaction, the XID for circuit breakers and WebClient,
     * and keep-alives.
     */
    public boolean safeDefaults() {
        return get("qiao.safe-defaults", Boolean.class, false);
    }

    /**
     * Returns whether the transactions that this service begins are checked. A checked transaction rolls back if it
     * contains work that no receipt accounts for, such as the first attempt of a repeated call.
     */
    public boolean checked() {
        return get("qiao.checked", Boolean.class, safeDefaults());
    }

    /**
     * Returns whether a transaction that this service begins rolls back if a called service has hidden an exception
     * behind status 200.
     */
    public boolean refuseHiddenErrors() {
        return get("qiao.refuse-hidden-errors", Boolean.class, safeDefaults());
    }

    /** Returns the SpEL expression for a transaction's business key, such as {@code #orderId}, or an empty string. */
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

    /** Returns the name of an enabled property that asks for a guarantee, such as {@code qiao.checked}. */
    Optional<String> guarantee() {
        if (safeDefaults()) {
            return Optional.of("qiao.safe-defaults");
        }
        if (checked()) {
            return Optional.of("qiao.checked");
        }
        return refuseHiddenErrors() ? Optional.of("qiao.refuse-hidden-errors") : Optional.empty();
    }

    private <T> T get(String name, Class<T> type, T defaultValue) {
        return binder.bind(name, type).orElse(defaultValue);
    }
}
