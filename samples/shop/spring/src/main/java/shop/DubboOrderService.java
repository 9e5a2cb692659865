package shop;

import org.apache.dubbo.config.annotation.DubboReference;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import shop.dubbo.AccountService;
import shop.dubbo.PointsService;
import shop.dubbo.StockService;

/**
 * The order service with its database and the services that it calls. It is a component, because Seata 2.5 ignores
 * {@code @GlobalTransactional} on the result of a {@code @Bean} method.
 */
@Service
@Profile("order")
public class DubboOrderService extends OrderService {
    DubboOrderService(JdbcTemplate db) {
        orders = new PlainSql(db);
    }

    @DubboReference(url = "dubbo://${stock}")
    public void setStock(StockService service) {
        stock = (order, item, quantity) -> Refused.check(service.take(order, item, quantity));
    }

    @DubboReference(url = "dubbo://${account}")
    public void setAccount(AccountService service) {
        account = (order, customer, amount) -> Refused.check(service.debit(order, customer, amount));
    }

    @DubboReference(url = "dubbo://${points}")
    public void setPoints(PointsService service) {
        points = (order, customer, n) -> Refused.check(service.award(order, customer, n));
    }
}
