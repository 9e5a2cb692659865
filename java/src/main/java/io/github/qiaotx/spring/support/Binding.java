package io.github.qiaotx.spring.support;

/** Sets a thread-local variable for the duration of a try-with-resources block. */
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
