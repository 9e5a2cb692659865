package io.github.qiaotx.spring;

import io.github.qiaotx.spring.seata.Coordinator;
import java.util.Map;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.env.EnvironmentPostProcessor;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;

/** Prepares Seata's client before it connects, which is earlier than ordinary beans are made. */
public final class SeataSettings implements EnvironmentPostProcessor {
    /** A merged request has no head map, and is sent by a thread that knows nothing of its caller. */
    private static final Map<String, Object> NO_MERGING = Map.of(
            "seata.transport.enableRmClientBatchSendRequest", false,
            "seata.transport.enableTmClientBatchSendRequest", false);

    @Override
    public void postProcessEnvironment(ConfigurableEnvironment environment, SpringApplication application) {
        if (SupportedSeata.problem().isEmpty()) {
            environment.getPropertySources().addFirst(new MapPropertySource("qiao", NO_MERGING));
            Coordinator.enable();
        }
    }
}
