package io.github.qiaotx.spring;

import io.github.qiaotx.spring.lock.DataSources;
import io.github.qiaotx.spring.seata.Coordinator;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.StringJoiner;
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
            String ignored =
                    guarantee().map(name -> "; " + name + " has no effect").orElse("");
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

    /** Returns the name of an enabled property that asks for a guarantee, such as {@code qiao.checked}. */
    private Optional<String> guarantee() {
        if (properties.checked()) {
            return Optional.of("qiao.checked");
        }
        return properties.refuseHiddenErrors() ? Optional.of("qiao.refuse-hidden-errors") : Optional.empty();
    }

    private void failIfGuaranteed(String problem) {
        guarantee().ifPresent(name -> {
            throw new IllegalStateException(name + " is set, but Qiao's starter cannot work, because " + problem);
        });
    }

    private void logFeatures() {
        List<String> queued = DataSources.finishStartup();
        LOG.info(
                "Qiao's starter is in use, {}: receipts over {}; in the transactions that begin here, work without a receipt is {} and hidden errors are {};"
                        + " business keys are {}; {}",
                Coordinator.address()
                        .map(address -> "with the coordinator at " + address)
                        .orElse("but no coordinator has answered yet"),
                transports(),
                properties.checked() ? "refused" : "reported",
                properties.refuseHiddenErrors() ? "refused" : "reported",
                properties.businessKey().isEmpty() ? "not set" : properties.businessKey(),
                queued.isEmpty()
                        ? "no data source has the lock queue"
                        : "lock queue of " + properties.lockWait().toMillis() + " ms for " + String.join(", ", queued));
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

    private boolean isReactive() {
        return ClassUtils.getAllInterfacesAsSet(context).stream()
                .anyMatch(type -> type.getSimpleName().equals("ReactiveWebApplicationContext"));
    }

    private String transports() {
        StringJoiner names = new StringJoiner(", ").setEmptyValue("no transport");
        if (ClassUtils.isPresent("org.apache.dubbo.rpc.Filter", context.getClassLoader())) {
            names.add("Dubbo");
        }
        if (context.containsBean("qiaoFeignCapability")) {
            names.add("Feign");
        }
        if (context.containsBean("qiaoHttpClients")) {
            names.add("Spring's HTTP clients");
        }
        if (context.containsBean("qiaoReceiptFilter")) {
            names.add("servlets");
        }
        return names.toString();
    }
}
