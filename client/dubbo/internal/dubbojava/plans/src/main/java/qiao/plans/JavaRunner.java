package qiao.plans;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import org.apache.dubbo.config.annotation.DubboService;
import org.apache.seata.core.context.RootContext;
import org.springframework.jdbc.core.JdbcTemplate;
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

    JavaRunner(ObjectMapper json, JdbcTemplate jdbc, Calls calls, Initiator initiator, Puppet puppet) {
        this.json = json;
        this.jdbc = jdbc;
        this.calls = calls;
        this.initiator = initiator;
        this.puppet = puppet;
    }

    @Override
    @RequestMapping(
            path = "/run",
            method = {RequestMethod.POST, RequestMethod.PUT})
    public String run(@RequestParam("plan") String plan) {
        try {
            if (!plan.startsWith("[")) {
                return puppet.run(plan);
            }
            for (Step step : json.readValue(plan, Step[].class)) {
                take(step);
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
        return "done";
    }

    private void take(Step step) throws IOException {
        switch (step.op()) {
            case WRITE -> jdbc.update("INSERT INTO work (n) VALUES (1)");
            case CALL -> call(step);
            case FAIL -> throw new IllegalStateException("as planned");
            case AWAIT -> URI.create(step.at()).toURL().openStream().close();
            case BEGIN -> initiator.inTransaction(() -> run(step.plan()));
            case SUSPEND -> suspended(step.plan());
        }
    }

    private void call(Step step) {
        try {
            calls.runnerAt(step.at(), step.impatient()).run(step.plan());
        } catch (RuntimeException e) {
            if (!step.optional()) {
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
