package io.github.qiaotx.spring.support;

/** The value of a thread-local variable for the duration of a {@code try} block. */
public interface Binding extends AutoCloseable {
    /** Restores the variable's previous value. */
    @Override
    void close();

    static <T> Binding of(ThreadLocal<T> variable, T value) {
        T previous = variable.get();
        variable.set(value);
        return () -> variable.set(previous);
    }
}
