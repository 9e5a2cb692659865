package io.github.qiaotx.spring.dubbo;

import io.github.qiaotx.spring.call.Incoming;
import io.github.qiaotx.spring.caller.Caller;
import io.github.qiaotx.spring.receipt.Call;
import io.github.qiaotx.spring.receipt.Receipt;
import io.github.qiaotx.spring.seata.Coordinator;
import io.github.qiaotx.spring.seata.SeataPackage;
import io.github.qiaotx.spring.support.Binding;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.dubbo.common.constants.CommonConstants;
import org.apache.dubbo.common.extension.Activate;
import org.apache.dubbo.rpc.AsyncRpcResult;
import org.apache.dubbo.rpc.Filter;
import org.apache.dubbo.rpc.Invocation;
import org.apache.dubbo.rpc.Invoker;
import org.apache.dubbo.rpc.Result;
import org.apache.seata.core.context.RootContext;

/** Gives each run of a provider a scope, and its reply the receipt. It runs after Seata's filter has bound the XID. */
@Activate(group = CommonConstants.PROVIDER, order = 1000, onClass = SeataPackage.PROBE)
public final class ProviderFilter implements Filter {
    @Override
    public Result invoke(Invoker<?> invoker, Invocation invocation) {
        if (!Coordinator.prepareClient()) {
            return invoker.invoke(invocation);
        }
        Map<String, Object> attachments = invocation.getObjectAttachments();
        String target = Attachments.target(invoker, invocation);
        List<Call> calls = Incoming.calls(Attachments.get(attachments, Call.HEADER)).stream()
                .filter(call -> !isForwarded(call, target, Attachments.get(attachments, Attachments.SENDER)))
                .collect(Collectors.toList());
        // Dubbo would forward it with every call of the provider.
        Attachments.remove(Attachments.forwarded(), Call.HEADER);
        String xid = Attachments.get(attachments, RootContext.KEY_XID);
        // A call within the process runs on its caller's thread, and never times out.
        boolean local = invoker.getUrl().getProtocol().equals("injvm");
        long timeout = local ? Caller.NEVER : ConsumerTimeouts.of(invocation);
        if (xid != null && xid.equals(RootContext.getXID())) {
            return serve(Incoming.begin(target, xid, calls, timeout), invoker, invocation);
        }
        try {
            Incoming.checkNoneLost(target, calls, Attachments.get(attachments, RootContext.KEY_BRANCH_TYPE));
        } catch (Incoming.LostXidException e) { // as a result, which no cluster retries
            return AsyncRpcResult.newDefaultAsyncResult(new IllegalStateException(e.getMessage()), invocation);
        }
        return local ? invoker.invoke(invocation) : serveWithoutXid(timeout, invoker, invocation);
    }

    /** The provider may begin a transaction itself. A retry after a time-out would then commit a second one. */
    private static Result serveWithoutXid(long timeout, Invoker<?> invoker, Invocation invocation) {
        Caller caller = Caller.of(timeout);
        try (Binding unused = caller.bind()) {
            return invoker.invoke(invocation);
        } finally {
            caller.answered();
        }
    }

    /** Returns whether a service without the starter has passed on a call that was meant for itself. */
    static boolean isForwarded(Call call, String target, String sender) {
        String to = call.parameter("to");
        String via = call.parameter("via");
        if (to == null) { // only callers over HTTP and gRPC name no target, and they have no sender
            return sender != null;
        }
        return !to.equals(Attachments.escape(target))
                || (via != null && sender != null && !via.equals(Attachments.escape(sender)));
    }

    private static Result serve(Incoming incoming, Invoker<?> invoker, Invocation invocation) {
        Result result;
        try (Binding unused = incoming.bind()) {
            result = invoker.invoke(invocation);
        } catch (RuntimeException | Error e) {
            incoming.end();
            throw e;
        }
        return result.whenCompleteWithContext((reply, failure) -> incoming.end()
                .filter(receipt -> reply != null)
                .ifPresent(receipt -> reply.setAttachment(Receipt.HEADER, receipt)));
    }
}
