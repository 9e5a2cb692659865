package qiao.plans;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.URI;
import java.net.URLEncoder;
import java.util.concurrent.TimeUnit;
import org.apache.seata.core.context.GlobalLockConfigHolder;
import org.apache.seata.core.model.GlobalLockConfig;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;

/** Takes the steps of a purchase. The file purchase_test.go explains them. */
@Component
public class Stock {
    private final JdbcTemplate jdbc;

    Stock(JdbcTemplate jdbc) {
        this.jdbc = jdbc;
    }

    /** Commits a local transaction unless the work throws. */
    @Transactional
    public void inLocalTransaction(Runnable work) {
        work.run();
    }

    /** Records the sale of an item that needs no stock. */
    public void sell(int item) {
        jdbc.update("INSERT INTO sale (item) VALUES (?)", item);
    }

    /** Takes one item from its contended row, and tells the test at the step's address before and afterwards. */
    public void debit(Step step) throws IOException {
        get(step.at() + "/begin");
        long start = System.nanoTime();
        String error = "";
        try {
            update(step.item(), step.lockRetries());
        } catch (RuntimeException e) {
            error = e + ": " + NestedExceptionUtils.getMostSpecificCause(e);
            throw e;
        } finally {
            long millis = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - start);
            get(step.at() + "/end?millis=" + millis + "&error=" + URLEncoder.encode(error, UTF_8));
        }
    }

    /** Sets the lock retries for this thread, as lockRetryTimes of Seata's annotations does. 0 keeps the default. */
    private void update(int item, int lockRetries) {
        var config = new GlobalLockConfig();
        config.setLockRetryTimes(lockRetries > 0 ? lockRetries : -1);
        GlobalLockConfig previous = GlobalLockConfigHolder.setAndReturnPrevious(config);
        try {
            jdbc.update("UPDATE stock SET taken = taken + 1 WHERE item = ?", item);
        } finally {
            GlobalLockConfigHolder.setAndReturnPrevious(previous);
        }
    }

    private static void get(String url) throws IOException {
        URI.create(url).toURL().openStream().close();
    }
}
