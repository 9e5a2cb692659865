package io.github.qiaotx.spring.call;

import io.github.qiaotx.spring.support.Binding;

/** Tracks whether the current thread is inside {@code Qiao.acceptErrors}. It works even if Seata is missing. */
public final class AcceptedErrors {
    private static final ThreadLocal<Boolean> ACTIVE = new ThreadLocal<>();

    private AcceptedErrors() {}

    public static Binding bind() {
        return Binding.of(ACTIVE, true);
    }

    static boolean active() {
        return ACTIVE.get() != null;
    }
}
