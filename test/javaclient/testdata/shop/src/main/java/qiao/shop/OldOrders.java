package qiao.shop;

import io.seata.spring.annotation.GlobalTransactional;
import org.springframework.stereotype.Service;

/** Begins global transactions with the annotation of io.seata, which Apache Seata has too. */
@Service
public class OldOrders {
    @GlobalTransactional
    public void place(String orderId, Runnable work) {
        work.run();
    }
}
