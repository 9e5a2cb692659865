package io.github.qiaotx.spring;

import io.github.qiaotx.spring.datasource.DataSources;
import io.github.qiaotx.spring.datasource.DataSources.Source;
import io.github.qiaotx.spring.seata.Coordinator;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.StringJoiner;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import javax.sql.DataSource;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.util.ClassUtils;

/**
 * Logs at startup which features are on, and warns about each feature that is off. It stops the application if the
 * properties ask for a guarantee that the starter cannot give.
 */
final class StartupCheck implements SmartInitializingSingleton {
    private static final Logger LOG = LoggerFactory.getLogger(StartupCheck.class);

    private final QiaoProperties properties;
    private final ApplicationContext context;

    StartupCheck(QiaoProperties properties, ApplicationContext context) {
        this.properties = properties;
        this.context = context;
    }

    @Override
    public void afterSingletonsInstantiated() {
        if (!properties.enabled()) {
            String ignored = properties
                    .guarantee()
                    .map(name -> "; " + name + " has no effect")
                    .orElse("");
            LOG.warn("Qiao's starter does nothing, because qiao.enabled is false{}", ignored);
            return;
        }
        Optional<String> unsupported = SupportedSeata.problem();
        if (unsupported.isPresent()) {
            failIfGuaranteed(unsupported.get());
            LOG.warn("Qiao's starter does nothing, because {}", unsupported.get());
            return;
        }
        Optional<String> problem = Coordinator.problem();
        if (problem.isPresent()) {
            failIfGuaranteed(problem.get());
            Coordinator.warnOnce();
            return;
        }
        logFeatures();
    }

    private void failIfGuaranteed(String problem) {
        properties.guarantee().ifPresent(name -> {
            throw new IllegalStateException(name + " is set, but Qiao's starter cannot work, because " + problem);
        });
    }

    private void logFeatures() {
        List<Source> sources = DataSources.finishStartup();
        if (properties.safeDefaults()) {
            sources.forEach(source -> source.uncheckedBecause()
                    .ifPresent(reason ->
                            failIfGuaranteed("lost updates go unnoticed in " + source.name() + ": " + reason)));
        }
        String queued = names(sources, Source::isQueued);
        String checked = names(sources, source -> !source.uncheckedBecause().isPresent());
        LOG.info(
                "Qiao's starter is in use, {}: receipts over {}; in the transactions that begin here, work without a receipt is {} and hidden errors are {};"
                        + " keep-alives are {}; business keys are {}; {}; {}",
                Coordinator.address()
                        .map(address -> "with the coordinator at " + address)
                        .orElse("but no coordinator has answered yet"),
                transports(),
                properties.checked() ? "refused" : "reported",
                properties.refuseHiddenErrors() ? "refused" : "reported",
                properties.safeDefaults() ? "on" : "off",
                properties.businessKey().isEmpty() ? "not set" : properties.businessKey(),
                checked.isEmpty()
                        ? "no data source is checked for lost updates"
                        : "lost updates are " + (properties.safeDefaults() ? "refused" : "reported") + " in " + checked,
                queued.isEmpty()
                        ? "no data source has the lock queue"
                        : "lock queue of " + properties.lockWait().toMillis() + " ms for " + queued);
        if (breakerMayDropXid()) {
            LOG.warn("Feign's calls leave their transaction if the circuit breaker runs them on its own threads, as"
                    + " Resilience4j does by default. Set qiao.safe-defaults=true");
        }
        if (keepsConnectionsInView()) {
            LOG.warn(
                    "With JPA's open-in-view, a query before a global transaction makes the transaction's writes {}."
                            + " Set spring.jpa.open-in-view=false",
                    properties.safeDefaults() ? "fail" : "survive its rollback");
        }
        if (hasDataSource()) {
            DataSources.warnIfNoneJoins();
        }
        SupportedSeata.untested()
                .ifPresent(library -> LOG.warn(
                        "Qiao's starter is not tested with {}. It is in use all the same; if it causes trouble, upgrade"
                                + " it or set qiao.enabled=false",
                        library));
        if (isReactive()) {
            LOG.warn("Receipts are off for incoming HTTP requests, because the starter does not support WebFlux");
        }
    }

    /**
     * Returns whether a data source bean has been created. A lazy data source that does not exist yet has no Seata
     * proxy either, so it does not count.
     */
    private boolean hasDataSource() {
        return context instanceof ConfigurableApplicationContext
                && Arrays.stream(context.getBeanNamesForType(DataSource.class, false, false))
                        .anyMatch(((ConfigurableApplicationContext) context).getBeanFactory()::containsSingleton);
    }

    private static String names(List<Source> sources, Predicate<Source> test) {
        return sources.stream().filter(test).map(Source::name).distinct().collect(Collectors.joining(", "));
    }

    /** Returns whether Feign has a circuit breaker to whose threads the starter does not carry the XID. */
    private boolean breakerMayDropXid() {
        return !properties.safeDefaults() && context.containsBean("circuitBreakerFeignTargeter");
    }

    /** Returns whether open-in-view can keep a connection that Seata's automatic proxy has handed out unwrapped. */
    private boolean keepsConnectionsInView() {
        return context.containsBean("openEntityManagerInViewInterceptor")
                && context.containsBean("seataAutoDataSourceProxyCreator");
    }

    private boolean isReactive() {
        return ClassUtils.getAllInterfacesAsSet(context).stream()
                .anyMatch(type -> type.getSimpleName().equals("ReactiveWebApplicationContext"));
    }

    private String transports() {
        StringJoiner names = new StringJoiner(", ").setEmptyValue("no transport");
        if (ClassUtils.isPresent("org.apache.dubbo.rpc.Filter", context.getClassLoader())) {
            names.add("Dubbo");
        }
        if (context.containsBean("qiaoFeignCapability") && !breakerMayDropXid()) {
            names.add("Feign");
        }
        if (context.containsBean("qiaoHttpClients")) {
            names.add("RestTemplate");
            if (ClassUtils.isPresent("org.springframework.web.client.RestClient", context.getClassLoader())) {
                names.add("RestClient");
            }
        }
        if (context.containsBean("qiaoWebClients") && properties.safeDefaults()) {
            names.add("WebClient");
        }
        if (context.containsBean("qiaoReceiptFilter")) {
            names.add("servlets");
        }
        return names.toString();
    }
}
