package io.github.qiaotx.spring.seata;

import io.github.qiaotx.spring.receipt.Scope;
import io.github.qiaotx.spring.receipt.Scopes;
import java.util.Optional;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.seata.core.context.RootContext;

/** Names the registrations of branches. */
public final class RequestKeys {
    static final String HEAD = "qiao-request";

    private RequestKeys() {}

    /** Returns a new request key for a branch that the current thread will register. It ends with the scope's mark. */
    public static String next() {
        return unique()
                + Optional.ofNullable(RootContext.getXID())
                        .map(RequestKeys::mark)
                        .orElse("");
    }

    /** Returns the key for a registration that has none, unless there is no mark for it to carry. */
    static Optional<String> marked(String xid) {
        return Optional.of(mark(xid)).filter(mark -> !mark.isEmpty()).map(mark -> unique() + mark);
    }

    private static String mark(String xid) {
        return Scopes.current(xid).map(Scope::mark).orElse("");
    }

    private static String unique() {
        return Long.toHexString(ThreadLocalRandom.current().nextLong());
    }
}
