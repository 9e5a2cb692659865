package io.github.qiaotx.spring;

import java.util.Optional;
import org.apache.seata.core.protocol.Version;
import org.springframework.boot.SpringBootVersion;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.core.type.AnnotatedTypeMetadata;
import org.springframework.util.ClassUtils;

/** Matches if Seata's client is enabled, and both it and Spring Boot are of releases that the starter serves. */
public final class SupportedSeata implements Condition {
    private static final String RELEASES = "2\\.[1-6]\\..*";
    private static final String BOOT_RELEASES = "3\\.[2-9]\\..*";
    private static final String ADVICE = "use org.apache.seata:seata-spring-boot-starter with seata-all 2.1 to 2.6";

    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
        return context.getEnvironment().getProperty("seata.enabled", Boolean.class, true)
                && problem().isEmpty();
    }

    /** Returns why the starter cannot serve the application's Seata. */
    static Optional<String> problem() {
        if (!ClassUtils.isPresent("org.apache.seata.core.protocol.Version", SupportedSeata.class.getClassLoader())) {
            return Optional.of("the application has no Seata client of the package org.apache.seata; " + ADVICE);
        }
        return problem(Version.getCurrent(), SpringBootVersion.getVersion());
    }

    static Optional<String> problem(String seata, String boot) {
        if (!seata.matches(RELEASES)) {
            return Optional.of("it is not tested with Seata " + seata + "; " + ADVICE);
        }
        if (!boot.matches(BOOT_RELEASES)) {
            return Optional.of("it needs Spring Boot 3, from 3.2 on, and the application has " + boot);
        }
        return Optional.empty();
    }
}
