package qiao.plans;

import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.stereotype.Component;

/** Begins transactions. */
@Component
public class Initiator {
    /** Commits unless the work throws. */
    @GlobalTransactional(timeoutMills = 600_000)
    public void inTransaction(Runnable work) {
        work.run();
    }
}
