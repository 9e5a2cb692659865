package qiao.shop;

import io.seata.spring.annotation.GlobalTransactional;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/** Begins global transactions with the annotation of io.seata, which Apache Seata has too, beside a local one. */
@Service
public class OldOrders {
    @GlobalTransactional
    @Transactional
    public void place(String orderId, Runnable work) {
        work.run();
    }
}
