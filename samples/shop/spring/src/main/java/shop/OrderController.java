package shop;

import org.apache.seata.core.exception.TransactionException;
import org.springframework.context.annotation.Profile;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;

/** Takes the customers' orders, and answers as the order service in Go does. */
@RestController
@Profile("order")
class OrderController {
    private final OrderService orders;

    OrderController(OrderService orders) {
        this.orders = orders;
    }

    @PostMapping("/orders")
    void place(@RequestBody Order order) {
        orders.place(order);
    }

    @ExceptionHandler
    ResponseEntity<String> explain(RuntimeException e) {
        Refused refused = Refused.in(e);
        if (refused != null) {
            return ResponseEntity.status(HttpStatus.CONFLICT).body(refused.getMessage());
        }
        if (e.getCause() instanceof TransactionException undecided) { // the order may have been placed all the same
            return ResponseEntity.internalServerError().body(undecided.toString());
        }
        return ResponseEntity.status(HttpStatus.SERVICE_UNAVAILABLE).body(e.toString());
    }
}
