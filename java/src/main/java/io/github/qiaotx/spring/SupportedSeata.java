package io.github.qiaotx.spring;

import java.util.Optional;
import org.apache.seata.core.protocol.Version;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;
import org.springframework.util.ClassUtils;

/** Matches if Seata's client is enabled, and of a release that the starter is tested with. */
public final class SupportedSeata implements Condition {
    private static final String RELEASES = "2\\.[1-6]\\..*";
    private static final String ADVICE = "use org.apache.seata:seata-spring-boot-starter with seata-all 2.1 to 2.6";

    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
        return enabled(context.getEnvironment()) && problem().isEmpty();
    }

    static boolean enabled(Environment environment) {
        return environment.getProperty("seata.enabled", Boolean.class, true);
    }

    /** Returns why the starter cannot serve the application's Seata. */
    static Optional<String> problem() {
        if (!ClassUtils.isPresent("org.apache.seata.core.protocol.Version", SupportedSeata.class.getClassLoader())) {
            return Optional.of("the application has no Seata client of the package org.apache.seata; " + ADVICE);
        }
        return problem(Version.getCurrent());
    }

    static Optional<String> problem(String version) {
        if (version.matches(RELEASES)) {
            return Optional.empty();
        }
        return Optional.of("it is not tested with Seata " + version + "; " + ADVICE);
    }
}
