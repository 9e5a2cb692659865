package qiao.spring;

import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Orders that all write one row, in the three ways that a Spring service has for that. */
@RestController
class Orders {
    private static final String DEBIT = "UPDATE account SET money = money - 1 WHERE id = 1";

    private final JdbcTemplate jdbc;
    private final TransactionTemplate transactions;

    Orders(JdbcTemplate jdbc, TransactionTemplate transactions) {
        this.jdbc = jdbc;
        this.transactions = transactions;
    }

    @PostMapping("/order")
    @GlobalTransactional
    public void order(
            @RequestParam("style") String style,
            @RequestParam("millis") long millis,
            @RequestParam("declined") boolean declined)
            throws InterruptedException {
        if ("autocommit".equals(style)) {
            jdbc.update(DEBIT);
        } else {
            transactions.executeWithoutResult(status -> {
                if ("for-update".equals(style)) {
                    jdbc.queryForObject("SELECT money FROM account WHERE id = 1 FOR UPDATE", Long.class);
                }
                jdbc.update(DEBIT);
            });
        }
        Thread.sleep(millis);
        if (declined) {
            throw new IllegalStateException("declined");
        }
    }

    @ExceptionHandler
    ResponseEntity<String> failed(Exception e) {
        return ResponseEntity.internalServerError().body(e.getMessage());
    }
}
