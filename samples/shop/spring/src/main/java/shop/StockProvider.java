package shop;

import java.util.concurrent.atomic.AtomicLong;
import org.apache.dubbo.config.annotation.DubboService;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import shop.dubbo.StockService;

/** Publishes the stock over Dubbo. With --slow-every=N, every Nth reply is too late for its caller. */
@DubboService
@Profile("stock")
public class StockProvider implements StockService {
    private static final long SLOW_MILLIS = 3000;

    private final Stock stock;
    private final long slowEvery;
    private final AtomicLong replies = new AtomicLong();

    StockProvider(JdbcTemplate db, @Value("${slow-every:0}") long slowEvery) {
        this.stock = new PlainSql(db);
        this.slowEvery = slowEvery;
    }

    @Override
    public String take(long order, String item, long quantity) {
        String answer = Refused.answer(() -> stock.take(order, item, quantity));
        if (slowEvery > 0 && replies.incrementAndGet() % slowEvery == 0) {
            delay();
        }
        return answer;
    }

    @Override
    public String putBack(long order, String item, long quantity) {
        return Refused.answer(() -> stock.putBack(order, item, quantity));
    }

    private static void delay() {
        try {
            Thread.sleep(SLOW_MILLIS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }
}
