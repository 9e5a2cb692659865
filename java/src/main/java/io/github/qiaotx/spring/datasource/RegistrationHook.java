package io.github.qiaotx.spring.datasource;

import io.github.qiaotx.spring.seata.Coordinator;
import org.apache.seata.core.protocol.RegisterRMRequest;
import org.apache.seata.core.protocol.RpcMessage;
import org.apache.seata.core.rpc.hook.RpcHook;

/** Notices new data sources when they register with the coordinator. Seata loads it through its service loader. */
public final class RegistrationHook implements RpcHook {
    @Override
    public void doBeforeRequest(String address, RpcMessage request) {
        if (Coordinator.enabled() && request.getBody() instanceof RegisterRMRequest) {
            DataSources.addNew();
        }
    }

    @Override
    public void doAfterResponse(String address, RpcMessage request, Object response) {}
}
