package io.github.qiaotx.spring;

/**
 * Thrown when a transaction is rolled back although the application asked to commit it. The message gives the reason.
 * Usually a call was repeated, failed after it had written, or hid an exception behind status 200. No data needs
 * repair, and the transaction may be run again.
 *
 * <p>A method with {@code @GlobalTransactional} throws this exception directly. {@code GlobalTransaction.commit} throws
 * Seata's exception, with this exception as the cause.
 */
public final class CommitRefusedException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    CommitRefusedException(String xid, String reason) {
        super("transaction " + xid + " rolls back, because " + reason);
    }
}
