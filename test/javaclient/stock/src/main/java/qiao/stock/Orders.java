package qiao.stock;

import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** Orders that take 1 from an account, and then call another service for some milliseconds. */
@RestController
class Orders {
    private final Accounts accounts;
    private final JdbcTemplate jdbc;

    Orders(Accounts accounts, JdbcTemplate jdbc) {
        this.accounts = accounts;
        this.jdbc = jdbc;
    }

    @PostMapping("/order")
    @GlobalTransactional
    public void order(String style, long id, long millis, boolean declined) throws InterruptedException {
        switch (style) {
            case "autocommit" -> jdbc.update("UPDATE account SET money = money - 1 WHERE id = ?", id);
            case "transactional" -> accounts.debit(id);
            case "by-owner" -> accounts.debitByOwner("owner" + id);
            case "for-update" -> accounts.lockAndDebit(id);
            case "load-and-save" -> accounts.loadAndDebit(id);
            default -> throw new IllegalArgumentException(style);
        }
        Thread.sleep(millis);
        if (declined) {
            throw new IllegalStateException("declined");
        }
    }
}
