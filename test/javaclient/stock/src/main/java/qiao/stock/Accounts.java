package qiao.stock;

import org.springframework.transaction.annotation.Transactional;

/** The ways to take 1 from an account in a local transaction. */
@Transactional
interface Accounts {
    void debit(long id);

    /** Reads first, which under REPEATABLE READ begins a snapshot. */
    void debitByOwner(String owner);

    void lockAndDebit(long id);

    void loadAndDebit(long id);
}
