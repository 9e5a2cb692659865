package qiao.shop;

import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.seata.core.context.RootContext;
import org.slf4j.LoggerFactory;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.bind.annotation.RestControllerAdvice;

@RestController
public class Endpoints {
    private final Orders orders;
    private final OldOrders oldOrders;
    private final Steps runner;

    Endpoints(Orders orders, OldOrders oldOrders, Steps runner) {
        this.orders = orders;
        this.oldOrders = oldOrders;
        this.runner = runner;
    }

    /** Runs steps in a new transaction. Returns its XID, and the exception of the annotated method if there is one. */
    @PostMapping("/order")
    Map<String, String> order(
            @RequestParam String id, @RequestParam boolean oldAnnotation, @RequestBody List<Step> steps) {
        Map<String, String> result = new HashMap<>();
        Runnable work = () -> {
            result.put("xid", RootContext.getXID());
            runner.run(steps);
        };
        try {
            if (oldAnnotation) {
                oldOrders.place(id, work);
            } else {
                orders.place(id, work);
            }
        } catch (RuntimeException e) {
            LoggerFactory.getLogger(Endpoints.class).info("Order {} has failed", id, e);
            // Seata 2.0.0 wraps the application's own exceptions.
            result.put("exception", e + "; root cause: " + NestedExceptionUtils.getMostSpecificCause(e));
        }
        return result;
    }

    /** Runs steps in the caller's transaction. */
    @PostMapping("/steps")
    Map<String, Integer> steps(@RequestBody List<Step> steps) {
        runner.run(steps);
        return Collections.singletonMap("code", 0);
    }

    /** Answers with status 200 and an error code in the body, as the popular scaffolds do. */
    @RestControllerAdvice
    static class Advice {
        @ExceptionHandler(Steps.SoldOut.class)
        Map<String, Integer> soldOut() {
            return Collections.singletonMap("code", 500);
        }
    }
}
