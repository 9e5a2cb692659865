package io.github.qiaotx.spring.lock;

/** How a wait for rows has ended. */
enum WaitResult {
    GRANTED,

    /** The time is up, the wait would be a deadlock, or it was not possible. */
    REFUSED,

    /** The statement has to give way at once, so Seata must not poll for the rows either. */
    CUT_SHORT;

    static WaitResult of(boolean granted) {
        return granted ? GRANTED : REFUSED;
    }
}
