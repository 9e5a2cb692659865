package qiao.contract;

import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;

/** Runs work under each annotation that the scenarios use. The timeouts are those of protocol_test.go. */
@Component
public class Transactions {
    static final int SHORT_TIMEOUT = 1_000;
    static final int ORDER_TIMEOUT = 10_000;
    static final int LONG_TIMEOUT = 1_800_000;

    @GlobalTransactional(timeoutMills = SHORT_TIMEOUT)
    public void shortGlobal(Runnable work) {
        work.run();
    }

    @GlobalTransactional(timeoutMills = ORDER_TIMEOUT)
    public void order(Runnable work) {
        work.run();
    }

    @GlobalTransactional(timeoutMills = LONG_TIMEOUT)
    public void longGlobal(Runnable work) {
        work.run();
    }

    @Transactional
    public void local(Runnable work) {
        work.run();
    }

    @Transactional(readOnly = true)
    public void readOnly(Runnable work) {
        work.run();
    }
}
