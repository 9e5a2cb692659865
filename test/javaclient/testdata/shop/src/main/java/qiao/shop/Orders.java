package qiao.shop;

import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.stereotype.Service;

/** Begins global transactions. */
@Service
public class Orders {
    @GlobalTransactional
    public void place(String orderId, Runnable work) {
        work.run();
    }
}
