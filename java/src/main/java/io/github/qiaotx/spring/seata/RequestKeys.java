package io.github.qiaotx.spring.seata;

import io.github.qiaotx.spring.receipt.Scopes;
import java.util.concurrent.ThreadLocalRandom;

/** Generates request keys. A request key is the idempotency key of a branch's registration. */
public final class RequestKeys {
    public static final String HEAD = "qiao-request";

    private RequestKeys() {}

    /** Returns a new request key for a branch that the current thread will register. It ends with the scope's mark. */
    public static String next(String xid) {
        return Long.toHexString(ThreadLocalRandom.current().nextLong()) + (xid == null ? "" : Scopes.mark(xid));
    }
}
