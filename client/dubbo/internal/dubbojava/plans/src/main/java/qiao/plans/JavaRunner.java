package qiao.plans;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.dubbo.config.annotation.DubboService;
import org.apache.seata.core.context.RootContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestMethod;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Serves plans over Dubbo, Triple and HTTP. */
@DubboService(
        interfaceClass = Runner.class,
        protocol = {"dubbo", "tri"})
@RestController
public class JavaRunner implements Runner {
    private final ObjectMapper json;
    private final JdbcTemplate jdbc;
    private final Calls calls;
    private final Initiator initiator;
    private final Puppet puppet;
    private final Stock stock;
    private final AtomicInteger running = new AtomicInteger();

    JavaRunner(ObjectMapper json, JdbcTemplate jdbc, Calls calls, Initiator initiator, Puppet puppet, Stock stock) {
        this.json = json;
        this.jdbc = jdbc;
        this.calls = calls;
        this.initiator = initiator;
        this.puppet = puppet;
        this.stock = stock;
    }

    /** Counts the plans that are running, including those whose callers have timed out. */
    @GetMapping("/running")
    int running() {
        return running.get();
    }

    @Override
    @RequestMapping(
            path = "/run",
            method = {RequestMethod.POST, RequestMethod.PUT})
    public String run(@RequestParam("plan") String plan) {
        running.incrementAndGet();
        try {
            if (!plan.startsWith("[")) {
                return puppet.run(plan);
            }
            for (Step step : json.readValue(plan, Step[].class)) {
                take(step);
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IllegalStateException(e);
        } finally {
            running.decrementAndGet();
        }
        return "done";
    }

    private void take(Step step) throws IOException, InterruptedException {
        switch (step.op()) {
            case WRITE -> jdbc.update("INSERT INTO work (n) VALUES (1)");
            case CALL -> call(step);
            case FAIL -> throw new IllegalStateException("as planned");
            case AWAIT -> URI.create(step.at()).toURL().openStream().close();
            case BEGIN -> initiator.inTransaction(() -> run(step.plan()));
            case SUSPEND -> suspended(step.plan());
            case WORK -> Thread.sleep(step.millis());
            case DEBIT -> stock.debit(step);
            case SELL -> stock.sell(step.item());
            case LOCAL -> stock.inLocalTransaction(() -> run(step.plan()));
        }
    }

    private void call(Step step) {
        try {
            calls.runnerAt(step.at(), step.impatient()).run(step.plan());
        } catch (RuntimeException e) {
            if (step.fallback() != null) {
                run(step.fallback());
            } else if (!step.optional()) {
                throw e;
            }
        }
    }

    private void suspended(String plan) {
        String xid = RootContext.unbind();
        try {
            run(plan);
        } finally {
            RootContext.bind(xid);
        }
    }
}
