package io.github.qiaotx.spring;

/**
 * Says that a transaction rolls back instead of committing, and why. Usually a call was repeated, failed after it had
 * written, or has hidden an exception behind status 200. Nothing needs repair, and the transaction may be run again.
 *
 * <p>A method with {@code @GlobalTransactional} throws it. From {@code GlobalTransaction.commit} it is the cause of
 * Seata's exception.
 */
public final class CommitRefusedException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    CommitRefusedException(String xid, String reason) {
        super("transaction " + xid + " rolls back, because " + reason);
    }
}
