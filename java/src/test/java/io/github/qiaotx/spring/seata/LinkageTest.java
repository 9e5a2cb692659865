package io.github.qiaotx.spring.seata;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.assertj.core.api.Assertions.assertThat;

import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.springframework.core.OverridingClassLoader;

class LinkageTest {
    /** Checks a Seata in which one class has a renamed member. The new name must be as long as the old one. */
    private static Optional<String> mismatchAfterRenaming(String className, String from, String to) {
        return Linkage.firstMismatch(new OverridingClassLoader(LinkageTest.class.getClassLoader()) {
            @Override
            protected boolean isEligibleForOverriding(String name) {
                return name.startsWith("org.apache.seata.") || name.startsWith("io.github.qiaotx.");
            }

            @Override
            protected byte[] transformIfNecessary(String name, byte[] bytes) {
                return name.endsWith("." + className)
                        ? new String(bytes, ISO_8859_1).replace(from, to).getBytes(ISO_8859_1)
                        : bytes;
            }
        });
    }

    @Test
    void theReleaseOfTheBuildFits() {
        assertThat(Linkage.firstMismatch(LinkageTest.class.getClassLoader())).isEmpty();
    }

    @Test
    void findsAMissingMethod() {
        assertThat(mismatchAfterRenaming("RpcMessage", "putHead", "setHead").orElseThrow())
                .contains("putHead");
    }

    @Test
    void findsAnAbstractMethodThatTheStarterLacks() {
        assertThat(mismatchAfterRenaming("RpcHook", "doAfterResponse", "onAfterResponse")
                        .orElseThrow())
                .contains("onAfterResponse");
    }

    @Test
    void findsAMissingMemberThatIsUsedByReflection() {
        assertThat(mismatchAfterRenaming("AbstractDataSourceProxy", "targetDataSource", "actualDataSource")
                        .orElseThrow())
                .contains("targetDataSource");
    }
}
