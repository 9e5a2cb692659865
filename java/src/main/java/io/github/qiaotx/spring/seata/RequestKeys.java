package io.github.qiaotx.spring.seata;

import java.util.UUID;

/** Names the registrations of branches. */
public final class RequestKeys {
    private RequestKeys() {}

    /** Returns a new request key for a branch that the current thread will register. */
    public static String next() {
        return UUID.randomUUID().toString();
    }
}
