package qiao;

import com.sun.net.httpserver.HttpServer;
import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import javax.sql.DataSource;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.exception.TransactionException;
import org.apache.seata.core.model.GlobalStatus;
import org.apache.seata.integration.tx.api.util.ProxyUtil;
import org.apache.seata.rm.RMClient;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.apache.seata.rm.tcc.api.BusinessActionContext;
import org.apache.seata.rm.tcc.api.LocalTCC;
import org.apache.seata.rm.tcc.api.TwoPhaseBusinessAction;
import org.apache.seata.tm.TMClient;
import org.apache.seata.tm.api.GlobalTransaction;
import org.apache.seata.tm.api.GlobalTransactionContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/**
 * Writes invoices under AT and charges under TCC with Seata's own client: in the transactions of its callers, and in its own
 * until the file "stop" exists.
 */
public final class Billing {
    private static final DataSource DATABASE =
        new DriverManagerDataSource("jdbc:mysql://127.0.0.1:3306/billing", "root", "");
    private static final JdbcTemplate PLAIN = new JdbcTemplate(DATABASE);

    @LocalTCC
    public static class Charge {
        @TwoPhaseBusinessAction(name = "charge")
        public boolean prepare(BusinessActionContext context) {
            PLAIN.update("INSERT INTO charges VALUES (?, 'reserved')", context.getXid());
            return true;
        }

        public boolean commit(BusinessActionContext context) {
            PLAIN.update("UPDATE charges SET state = 'paid' WHERE id = ?", context.getXid());
            return true;
        }

        public boolean rollback(BusinessActionContext context) {
            PLAIN.update("REPLACE INTO charges VALUES (?, 'cancelled')", context.getXid());
            return true;
        }
    }

    private static void serve(Runnable bill) throws IOException {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 8080), 0);
        server.createContext("/bill", exchange -> {
            RootContext.bind(exchange.getRequestHeaders().getFirst(RootContext.KEY_XID));
            try {
                bill.run();
                exchange.sendResponseHeaders(200, -1);
            } catch (RuntimeException e) {
                System.out.println("not billed: " + e);
                exchange.sendResponseHeaders(500, -1);
            } finally {
                RootContext.unbind();
                exchange.close();
            }
        });
        server.start();
    }

    private static void logOutcome(GlobalTransaction tx) {
        GlobalStatus status = tx.getLocalStatus();
        String outcome = "unknown";
        if (status.name().contains("Rollback")) {
            outcome = "rolled-back";
        } else if (status.name().contains("Commit")) {
            outcome = "committed";
        }
        System.out.println("outcome of " + tx.getXid() + " " + outcome);
    }

    public static void main(String[] args) throws InterruptedException, IOException {
        TMClient.init("billing", "default_tx_group");
        RMClient.init("billing", "default_tx_group");
        JdbcTemplate at = new JdbcTemplate(new DataSourceProxy(DATABASE));
        Charge charge = ProxyUtil.createProxy(new Charge());
        Runnable bill = () -> {
            at.update("INSERT INTO invoices (id) VALUES (?)", RootContext.getXID());
            charge.prepare(null);
        };
        serve(bill);
        for (int n = 1; !new File("stop").exists(); n++) {
            try {
                GlobalTransaction tx = GlobalTransactionContext.createNew();
                tx.begin(15000);
                logOutcome(tx); // it stands if this process is killed
                bill.run();
                if (n % 3 == 0) {
                    tx.rollback();
                } else {
                    tx.commit();
                }
                logOutcome(tx);
            } catch (TransactionException | RuntimeException e) {
                System.out.println("left to its time-out: " + e);
                RootContext.unbind();
                Thread.sleep(200);
            }
        }
        System.out.println("stopped billing");
        Thread.currentThread().join(); // phase two goes on
    }
}
