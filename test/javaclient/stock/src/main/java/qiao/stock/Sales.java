package qiao.stock;

import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestTemplate;

/** Sales that load an item, and save it with one piece less. */
@RestController
class Sales {
    private final Items items;
    private final Transactions transactions;

    Sales(Items items, Transactions transactions) {
        this.items = items;
        this.transactions = transactions;
    }

    /**
     * Makes a sale in a new global transaction.
     *
     * @param pause a URL to visit between the load and the save, or null
     * @param looksFirst whether the controller runs a query before the transaction begins
     */
    @PostMapping("/sale")
    public void sell(String style, long id, String pause, boolean declined, boolean looksFirst) {
        if (looksFirst && !items.exists(id)) {
            throw new IllegalArgumentException("no item " + id);
        }
        transactions.sell(style, id, declined, () -> {
            if (pause != null) {
                new RestTemplate().getForObject(pause, String.class);
            }
        });
    }

    @Service
    static class Transactions {
        private final Items items;
        private final JdbcTemplate jdbc;

        Transactions(Items items, JdbcTemplate jdbc) {
            this.items = items;
            this.jdbc = jdbc;
        }

        @GlobalTransactional
        public void sell(String style, long id, boolean declined, Runnable pause) {
            switch (style) {
                case "transactional" -> items.take(id, pause);
                case "versioned" -> items.takeVersioned(id, pause);
                case "detached" -> items.takeDetached(id, pause);
                case "batch" -> items.takeInBatch(id, pause);
                case "jdbc" -> {
                    long n = jdbc.queryForObject("SELECT n FROM item WHERE code = ?", Long.class, "item" + id);
                    pause.run();
                    jdbc.update("UPDATE item SET n = ? WHERE code = ?", n - 1, "item" + id);
                }
                default -> throw new IllegalArgumentException(style);
            }
            if (declined) {
                throw new IllegalStateException("declined");
            }
        }
    }
}
