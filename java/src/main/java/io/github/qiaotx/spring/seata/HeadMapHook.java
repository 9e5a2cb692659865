package io.github.qiaotx.spring.seata;

import io.github.qiaotx.spring.receipt.Scope;
import io.github.qiaotx.spring.receipt.Scopes;
import org.apache.seata.core.protocol.MessageType;
import org.apache.seata.core.protocol.RegisterRMRequest;
import org.apache.seata.core.protocol.RegisterTMRequest;
import org.apache.seata.core.protocol.ResultCode;
import org.apache.seata.core.protocol.RpcMessage;
import org.apache.seata.core.protocol.transaction.BranchRegisterRequest;
import org.apache.seata.core.protocol.transaction.BranchRegisterResponse;
import org.apache.seata.core.rpc.hook.RpcHook;
import org.apache.seata.core.rpc.netty.AbstractNettyRemotingClient;
import org.apache.seata.core.rpc.netty.RmNettyRemotingClient;
import org.apache.seata.core.rpc.netty.TmNettyRemotingClient;

/**
 * Adds Qiao's extensions to the head maps of outgoing requests. Seata loads this hook through its service loader, and
 * calls it on the thread that sends the request.
 */
public final class HeadMapHook implements RpcHook {
    @Override
    public void doBeforeRequest(String address, RpcMessage request) {
        if (!Coordinator.enabled()) {
            return;
        }
        if (request.getBody() instanceof RegisterTMRequest) {
            hello(TmNettyRemotingClient.getInstance(), MessageType.TYPE_REG_CLT_RESULT, request);
            // This client has no processor for the responses to keep-alives, and would log an error for each.
            TmNettyRemotingClient tm = TmNettyRemotingClient.getInstance();
            tm.registerProcessor(MessageType.TYPE_GLOBAL_LOCK_QUERY_RESULT, new HeadMapReader(tm), null);
        } else if (request.getBody() instanceof RegisterRMRequest) {
            hello(RmNettyRemotingClient.getInstance(), MessageType.TYPE_REG_RM_RESULT, request);
        } else if (Coordinator.serves(address)) {
            Exchange.sending(request);
            if (request.getBody().getClass() == BranchRegisterRequest.class) { // a lock query is a subclass
                beforeBranch(((BranchRegisterRequest) request.getBody()).getXid(), request);
            }
        }
    }

    @Override
    public void doAfterResponse(String address, RpcMessage request, Object response) {
        if (!(response instanceof BranchRegisterResponse)) {
            return;
        }
        BranchRegisterResponse answer = (BranchRegisterResponse) response;
        String xid = ((BranchRegisterRequest) request.getBody()).getXid();
        if (answer.getResultCode() == ResultCode.Success) {
            Scopes.current(xid).ifPresent(Scope::markStarted);
        } else {
            KeepAlives.silence(xid).ifPresent(cause -> answer.setMsg(answer.getMsg() + "; " + cause));
        }
    }

    /**
     * Gives a branch registration a request key with the scope's mark, or throws if the scope's caller has given up.
     * Seata treats the exception like a failed registration, and rolls the local transaction back.
     */
    private static void beforeBranch(String xid, RpcMessage request) {
        if (Scopes.current(xid).filter(Scope::isAbandoned).isPresent()) {
            String cause = "a write was refused, because the caller had timed out and may have repeated the call";
            Hazard.LATE_WRITE.report(xid, cause);
            throw new IllegalStateException("transaction " + xid + ": " + cause + "; give the call a longer time-out");
        }
        if (request.getHead(RequestKeys.HEAD) == null) {
            request.putHead(RequestKeys.HEAD, RequestKeys.next(xid));
        }
    }

    /**
     * Installs the {@link HeadMapReader}, and announces the starter's capability in a connection's registration.
     *
     * <p>Seata installs its own processors and connects in one method, so this hook is the only opportunity between the
     * two steps. The request omits the key {@code qiao}, which stands for the Go SDK and its undo records.
     */
    private static void hello(AbstractNettyRemotingClient client, int answerType, RpcMessage request) {
        client.registerProcessor(answerType, new HeadMapReader(client), null);
        request.putHead("qiao-capabilities", Coordinator.REQUIRED);
    }
}
