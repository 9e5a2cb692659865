package qiao.plans;

import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.concurrent.Callable;
import java.util.function.Supplier;
import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.http.ResponseEntity;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Adds other ways to serve a plan over HTTP. */
@RestController
class MoreHandlers {
    private final JavaRunner runner;
    private final Orders orders;

    @Component
    public static class Orders {
        @GlobalTransactional(timeoutMills = 600_000)
        public String place(String orderId, Supplier<String> work) {
            return work.get();
        }
    }

    MoreHandlers(JavaRunner runner, Orders orders) {
        this.runner = runner;
        this.orders = orders;
    }

    /** Begins a transaction, and answers with the exception that the application sees. */
    @PostMapping("/order/run")
    ResponseEntity<String> order(@RequestParam("plan") String plan) {
        try {
            return ResponseEntity.ok(orders.place("order-7", () -> runner.run(plan)));
        } catch (RuntimeException e) {
            return ResponseEntity.internalServerError().body(e.toString());
        }
    }

    /** Begins its reply before it works. */
    @PostMapping("/stream/run")
    void stream(@RequestParam("plan") String plan, HttpServletResponse response) throws IOException {
        response.getWriter().println("begun");
        response.flushBuffer();
        response.getWriter().println(runner.run(plan));
    }

    /** Works on another thread. */
    @PostMapping("/later/run")
    Callable<String> later(@RequestParam("plan") String plan) {
        return () -> runner.run(plan);
    }

    /** Answers a failure with status 200, as many APIs do. */
    @PostMapping("/politely/run")
    String politely(@RequestParam("plan") String plan) {
        try {
            return runner.run(plan);
        } catch (RuntimeException e) {
            throw new Declined(e);
        }
    }

    static class Declined extends RuntimeException {
        Declined(RuntimeException cause) {
            super(cause);
        }
    }

    @ExceptionHandler
    String explain(Declined e) {
        return "{\"code\":500}";
    }
}
