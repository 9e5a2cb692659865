package io.github.qiaotx.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.util.Optional;
import org.aopalliance.intercept.MethodInterceptor;
import org.apache.seata.core.exception.TransactionException;
import org.apache.seata.spring.annotation.GlobalTransactional;
import org.junit.jupiter.api.Test;
import org.springframework.aop.framework.ProxyFactory;

class TransactionalMethodsTest {
    public static class Orders {
        @GlobalTransactional
        public Optional<String> place(long orderId) {
            return TransactionalMethods.businessKey();
        }

        @SuppressWarnings("deprecation")
        @io.seata.spring.annotation.GlobalTransactional
        public Optional<String> placeAsBefore(long orderId) {
            return TransactionalMethods.businessKey();
        }
    }

    private static Orders orders(String businessKey, MethodInterceptor seata) {
        ProxyFactory factory = new ProxyFactory(new Orders());
        factory.addAdvice(seata);
        return (Orders)
                new TransactionalMethods(businessKey).postProcessAfterInitialization(factory.getProxy(), "orders");
    }

    @Test
    void theKeyIsKnownOnlyWithinTheMethod() {
        assertThat(orders("#other?.id ?: 'order-' + #orderId", call -> call.proceed())
                        .place(7))
                .contains("order-7");
        assertThat(TransactionalMethods.businessKey()).isEmpty();
        assertThat(orders("#orderId", call -> call.proceed()).placeAsBefore(8)).contains("8");
    }

    @Test
    void aKeyThatFailsDoesNotFailTheMethod() {
        assertThat(orders("#orderId.missing", call -> call.proceed()).place(7)).isEmpty();
    }

    @Test
    void aRefusalIsUnwrapped() {
        var refusal = new CommitRefusedException("h:8091:42", "of an orphan");
        Orders orders = orders("", call -> {
            throw new TransactionException("Failed to report global commit", refusal);
        });
        assertThatThrownBy(() -> orders.place(7)).isSameAs(refusal);
        assertThatThrownBy(() -> orders.placeAsBefore(7)).isSameAs(refusal);
    }
}
