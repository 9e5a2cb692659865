package io.github.qiaotx.spring.seata;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.Map;
import org.apache.seata.core.protocol.RpcMessage;
import org.apache.seata.core.protocol.transaction.BranchRegisterRequest;
import org.apache.seata.core.protocol.transaction.GlobalLockQueryRequest;
import org.junit.jupiter.api.Test;

class ExchangeTest {
    private static RpcMessage send(Object body) {
        RpcMessage request = new RpcMessage();
        request.setBody(body);
        Exchange.sending(request);
        return request;
    }

    @Test
    void extendsOnlyRequestsOfItsOwnClassWhileItIsOpen() {
        // In Seata, a lock query is a subclass of a registration.
        try (Exchange outer = Exchange.open(BranchRegisterRequest.class, "a", "1")) {
            assertThat(send(new GlobalLockQueryRequest()).getHeadMap()).isEmpty();
            try (Exchange inner = Exchange.open(GlobalLockQueryRequest.class, "b", "2")) {
                assertThat(send(new GlobalLockQueryRequest()).getHeadMap()).containsOnlyKeys("b");
                RpcMessage registration = send(new BranchRegisterRequest());
                assertThat(registration.getHeadMap()).containsOnlyKeys("a");
                Exchange.answered(registration, Map.of("c", "3"));
                assertThat(inner.answer()).isEmpty();
            }
            assertThat(outer.answer()).containsOnlyKeys("c");
        }
        assertThat(send(new BranchRegisterRequest()).getHeadMap()).isEmpty();
    }
}
