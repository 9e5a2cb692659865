package qiao.stock;

import org.springframework.transaction.annotation.Transactional;

/** The ways in which an ORM loads an item and saves it with one piece less. Each runs a pause in between. */
interface Items {
    @Transactional
    void take(long id, Runnable pause);

    @Transactional
    void takeVersioned(long id, Runnable pause);

    /** Has no local transaction, so the ORM's method for saving loads the row a second time. */
    void takeDetached(long id, Runnable pause);

    /** Like {@link #takeDetached}, with the ORM's method for saving several rows. */
    void takeInBatch(long id, Runnable pause);

    boolean exists(long id);
}
