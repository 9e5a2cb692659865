package io.github.qiaotx.spring.support;

import java.util.Arrays;
import java.util.function.Predicate;

/** Inspects the current thread's callers. That takes tens of microseconds, so use it sparingly. */
public final class Stack {
    private Stack() {}

    public static boolean has(Predicate<StackTraceElement> frame) {
        return Arrays.stream(new Throwable().getStackTrace()).anyMatch(frame);
    }

    /** Returns whether the name of a calling class begins with a prefix. */
    public static boolean hasClass(String prefix) {
        return has(frame -> frame.getClassName().startsWith(prefix));
    }
}
