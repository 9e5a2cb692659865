package io.github.qiaotx.spring.lock;

/** A call to the pool or to Seata, whose exceptions reach the application unchanged. */
public interface Action<T> {
    T run() throws Throwable;
}
