package io.github.qiaotx.spring;

import io.github.qiaotx.spring.seata.Linkage;
import io.github.qiaotx.spring.seata.SeataPackage;
import java.util.Optional;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.seata.core.protocol.Version;
import org.springframework.boot.SpringBootVersion;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.core.type.AnnotatedTypeMetadata;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.SingletonSupplier;

/** Matches if the starter and Seata's client are enabled, and the starter can work with the application's libraries. */
public final class SupportedSeata implements Condition {
    private static final ClassLoader LOADER = SupportedSeata.class.getClassLoader();
    private static final Pattern VERSION = Pattern.compile("(\\d{1,3})\\.(\\d{1,2})\\b.*");
    private static final Artifact THIS = SeataPackage.NAME.equals("io.seata") ? Artifact.IO_SEATA : Artifact.APACHE;
    private static final SingletonSupplier<Optional<String>> PROBLEM = SingletonSupplier.of(() -> findProblem());

    /** The two jars of the starter, with the oldest and newest releases that each is tested with. */
    enum Artifact {
        APACHE("qiao-spring-boot-starter", "org.apache.seata", "2.1", "2.6", "3.0", "4.99"),
        IO_SEATA("qiao-spring-boot-starter-io-seata", "io.seata", "1.6", "2.0", "2.7", "3.99");

        private final String id;
        private final String seataPackage;
        private final String oldestSeata;
        private final String newestSeata;
        private final String oldestBoot;
        private final String newestBoot;

        Artifact(
                String id,
                String seataPackage,
                String oldestSeata,
                String newestSeata,
                String oldestBoot,
                String newestBoot) {
            this.id = id;
            this.seataPackage = seataPackage;
            this.oldestSeata = oldestSeata;
            this.newestSeata = newestSeata;
            this.oldestBoot = oldestBoot;
            this.newestBoot = newestBoot;
        }

        /**
         * Returns the reason why this jar cannot work with the given versions, if there is one. It calls
         * {@code mismatch} only if Seata is newer than the tested releases.
         */
        Optional<String> problem(String seata, String boot, Supplier<Optional<String>> mismatch) {
            if (rank(seata) < rank(oldestSeata)) {
                return Optional.of("it needs Seata " + oldestSeata + " or later, and the application has " + seata);
            }
            if (rank(boot) < rank(oldestBoot)) {
                return Optional.of("it needs Spring Boot " + oldestBoot + " or later, and the application has " + boot);
            }
            if (rank(seata) <= rank(newestSeata)) {
                return Optional.empty();
            }
            return mismatch.get()
                    .map(found -> "it does not fit Seata " + seata + " (" + found
                            + "); upgrade the starter, or use Seata " + newestSeata);
        }

        /** Returns the name and version of Seata or Spring Boot, if that library is newer than the tested releases. */
        Optional<String> untested(String seata, String boot) {
            if (rank(seata) > rank(newestSeata)) {
                return Optional.of("Seata " + seata);
            }
            return rank(boot) > rank(newestBoot) ? Optional.of("Spring Boot " + boot) : Optional.empty();
        }
    }

    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
        return context.getEnvironment().getProperty("seata.enabled", Boolean.class, true)
                && QiaoProperties.of(context.getEnvironment()).enabled()
                && !problem().isPresent();
    }

    /** Returns the reason why the starter cannot work with the application's libraries, if there is one. */
    static Optional<String> problem() {
        return PROBLEM.obtain();
    }

    /**
     * Returns the name and version of a library that is newer than the tested releases. Call it only if
     * {@link #problem} is empty.
     */
    static Optional<String> untested() {
        return THIS.untested(Version.getCurrent(), SpringBootVersion.getVersion());
    }

    private static Optional<String> findProblem() {
        if (ClassUtils.isPresent(SeataPackage.PROBE, LOADER)) {
            return THIS.problem(
                    Version.getCurrent(), SpringBootVersion.getVersion(), () -> Linkage.firstMismatch(LOADER));
        }
        String missing = "the application has no Seata client of the package " + THIS.seataPackage;
        Artifact other = THIS == Artifact.APACHE ? Artifact.IO_SEATA : Artifact.APACHE;
        if (ClassUtils.isPresent(SeataPackage.PROBE.replace(THIS.seataPackage, other.seataPackage), LOADER)) {
            return Optional.of(missing + "; for " + other.seataPackage + ", replace the starter with " + other.id);
        }
        return Optional.of(missing + "; add " + THIS.seataPackage + ":seata-spring-boot-starter");
    }

    /**
     * Converts the first two numbers of a version to an integer for comparisons: 2.6.0 becomes 206. A version that
     * cannot be parsed counts as newer than all others.
     */
    private static int rank(String version) {
        Matcher numbers = VERSION.matcher(String.valueOf(version));
        if (!numbers.matches()) {
            return Integer.MAX_VALUE;
        }
        return 100 * Integer.parseInt(numbers.group(1)) + Integer.parseInt(numbers.group(2));
    }
}
