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
            update(step);
        } catch (RuntimeException e) {
            error = e + ": " + NestedExceptionUtils.getMostSpecificCause(e);
            throw e;
        } finally {
            long millis = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - start);
            get(step.at() + "/end?millis=" + millis + "&error=" + URLEncoder.encode(error, UTF_8));
        }
    }

    /** Sets the lock retries for this thread, as lockRetryTimes of Seata's annotations does. 0 keeps the default. */
    private void update(Step step) throws IOException {
        var config = new GlobalLockConfig();
        config.setLockRetryTimes(step.lockRetries() > 0 ? step.lockRetries() : -1);
        GlobalLockConfig previous = GlobalLockConfigHolder.setAndReturnPrevious(config);
        try {
            if (step.load() == null) {
                jdbc.update("UPDATE stock SET taken = taken + 1 WHERE item = ?", step.item());
            } else {
                jdbc.update("UPDATE stock SET taken = ? WHERE item = ?", load(step) + 1, step.item());
            }
        } finally {
            GlobalLockConfigHolder.setAndReturnPrevious(previous);
        }
    }

    private int load(Step step) throws IOException {
        return step.load().equals("here")
                ? jdbc.queryForObject("SELECT taken FROM stock WHERE item = ?", Integer.class, step.item())
                : Integer.parseInt(get(step.at() + "/load"));
    }

    private static String get(String url) throws IOException {
        try (var reply = URI.create(url).toURL().openStream()) {
            return new String(reply.readAllBytes(), UTF_8);
        }
    }
}
