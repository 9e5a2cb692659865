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

/**
 * Opens a scope for each incoming Dubbo call in a transaction, and attaches the receipt to the reply. The filter runs
 * after Seata's filter has bound the XID.
 */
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
        // Remove the header, or Dubbo would forward it with every call that the provider makes.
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
        } catch (Incoming.LostXidException e) {
            // Return the exception as a result, because Dubbo's clusters do not retry results.
            return AsyncRpcResult.newDefaultAsyncResult(new IllegalStateException(e.getMessage()), invocation);
        }
        return local ? invoker.invoke(invocation) : serveWithoutXid(timeout, invoker, invocation);
    }

    /**
     * Serves a call without an XID, but still tracks the caller's timeout. The provider may begin a transaction itself,
     * and a retry after a timeout would then commit a second transaction.
     */
    private static Result serveWithoutXid(long timeout, Invoker<?> invoker, Invocation invocation) {
        Caller caller = Caller.of(timeout);
        try (Binding unused = caller.bind()) {
            return invoker.invoke(invocation);
        } finally {
            caller.answered();
        }
    }

    /** Returns whether the header was meant for another service, which lacks the starter and has forwarded it. */
    static boolean isForwarded(Call call, String target, String sender) {
        String to = call.parameter("to");
        String via = call.parameter("via");
        // Only HTTP and gRPC callers omit the target, and they send no application name. So if the request has a name,
        // a Dubbo service has forwarded the header.
        if (to == null) {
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
