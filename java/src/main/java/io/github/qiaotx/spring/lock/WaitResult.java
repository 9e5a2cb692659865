package io.github.qiaotx.spring.lock;

/** The outcome of a wait for rows. */
enum WaitResult {
    GRANTED,

    /** The wait timed out, would have caused a deadlock, or could not be started. */
    REFUSED,

    /** The wait was cancelled to free its connection immediately, so Seata must not poll for the rows either. */
    CUT_SHORT;

    static WaitResult of(boolean granted) {
        return granted ? GRANTED : REFUSED;
    }
}
