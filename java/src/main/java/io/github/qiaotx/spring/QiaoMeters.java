package io.github.qiaotx.spring;

import io.github.qiaotx.spring.seata.Coordinator;
import io.github.qiaotx.spring.seata.Hazard;
import io.github.qiaotx.spring.support.Statistics;
import io.github.qiaotx.spring.support.Statistics.Durations;
import io.micrometer.core.instrument.FunctionCounter;
import io.micrometer.core.instrument.FunctionTimer;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.LongAdder;

/** Publishes the starter's statistics to Micrometer. Spring Boot's Actuator binds it to the application's registry. */
final class QiaoMeters implements MeterBinder {
    @Override
    public void bindTo(MeterRegistry registry) {
        Gauge.builder("qiao.active", () -> Coordinator.isConnected() ? 1 : 0)
                .description("1 while the service is connected to a coordinator that supports the starter")
                .register(registry);
        Gauge.builder("qiao.lock.waiting", Statistics.WAITING::sum)
                .description("Statements that are queueing for rows")
                .register(registry);
        commits(registry, "committed", Statistics.COMMITTED);
        commits(registry, "refused", Statistics.REFUSED_COMMITS);
        waits(registry, "granted", Statistics.GRANTED_WAITS);
        waits(registry, "refused", Statistics.REFUSED_WAITS);
        for (Hazard hazard : Hazard.values()) {
            FunctionCounter.builder("qiao.hazards", hazard, Hazard::total)
                    .description("Signs that a transaction may not be atomic")
                    .tag("kind", hazard.kind())
                    .register(registry);
        }
    }

    private static void commits(MeterRegistry registry, String outcome, LongAdder count) {
        FunctionCounter.builder("qiao.commits", count, LongAdder::sum)
                .description("Commits of the transactions that this service has begun")
                .tag("outcome", outcome)
                .register(registry);
    }

    private static void waits(MeterRegistry registry, String outcome, Durations waits) {
        FunctionTimer.builder("qiao.lock.waits", waits, Durations::count, Durations::totalMillis, TimeUnit.MILLISECONDS)
                .description("Waits in the queue for rows")
                .tag("outcome", outcome)
                .register(registry);
    }
}
