package qiao.boot;

import com.fasterxml.jackson.databind.JsonNode;
import javax.sql.DataSource;
import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.stereotype.Component;
import org.springframework.transaction.support.TransactionTemplate;

/** Runs statements in Spring's transactions. */
@Component
class Work {
    public void local(DataSource source, JsonNode statements) {
        var jdbc = new JdbcTemplate(source);
        new TransactionTemplate(new JdbcTransactionManager(source))
                .executeWithoutResult(status -> statements.forEach(statement -> jdbc.update(statement.asText())));
    }

    @GlobalTransactional
    public void global(DataSource source, JsonNode statements) {
        local(source, statements);
    }
}
