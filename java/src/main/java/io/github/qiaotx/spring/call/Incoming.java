package io.github.qiaotx.spring.call;

import io.github.qiaotx.spring.receipt.Call;
import io.github.qiaotx.spring.receipt.Receipt;
import io.github.qiaotx.spring.receipt.Scope;
import io.github.qiaotx.spring.receipt.Scopes;
import io.github.qiaotx.spring.seata.Exchange;
import io.github.qiaotx.spring.seata.Hazard;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** A call in a transaction that this service handles, over any transport. */
public final class Incoming {
    private static final Logger LOG = LoggerFactory.getLogger(Incoming.class);
    private static final AtomicBoolean WARNED = new AtomicBoolean();
    private static final String SETTLES = "SETTLES";

    private final Scope scope;

    /** Says that a call of a checked transaction has lost its XID, and must not be handled. */
    public static final class LostXidException extends Exception {
        private static final long serialVersionUID = 1L;

        LostXidException(String message) {
            super(message);
        }
    }

    private Incoming(Scope scope) {
        this.scope = scope;
    }

    /** Decodes the value of {@link Call#HEADER}, which may be null, or several that a proxy has joined. */
    public static List<Call> calls(String header) {
        if (header == null) {
            return List.of();
        }
        return Arrays.stream(header.split(",", -1))
                .flatMap(text -> Call.parse(text).stream())
                .toList();
    }

    /** Opens the scope of a handler, which the transport must {@link #end}. */
    public static Incoming begin(String name, String xid, List<Call> calls) {
        Optional<Call> call = calls.stream().filter(c -> c.xid().equals(xid)).findFirst();
        if (call.isEmpty() && !WARNED.getAndSet(true)) {
            LOG.warn(
                    "The call {} of transaction {} asks for no receipt, so a repetition of it can commit twice. Give its"
                            + " caller Qiao's starter, and make its HTTP client a bean. Further such calls are not logged.",
                    name,
                    xid);
        }
        Scope scope = Scope.ofHandler(call.orElse(Call.of(xid)));
        Scopes.open(scope);
        return new Incoming(scope);
    }

    /** Checks a request without an XID. One that a confirm or a cancel has sent is in no transaction. */
    public static void checkNoneLost(String name, List<Call> calls, String branchType) throws LostXidException {
        for (Call call : calls) {
            if (SETTLES.equals(call.parameters().get("type"))
                    || (branchType != null && branchType.startsWith(SETTLES))) {
                continue;
            }
            String cause = "the call " + name + " has Qiao-Call, but has lost TX_XID;"
                    + " let every proxy pass that header (nginx: underscores_in_headers on)";
            Hazard.LOST_XID.report(call.xid(), cause);
            if (call.checked()) {
                throw new LostXidException("transaction " + call.xid() + ": " + cause);
            }
        }
    }

    /** Declares that the current thread runs the handler, until the result is closed. */
    public Scopes.Binding bind() {
        Scopes.Binding binding = Scopes.bind(scope);
        return () -> {
            binding.close();
            ManualRollback.leaving(scope.xid());
        };
    }

    /** Returns the receipt for a reply that begins while the scope is open, if the caller takes one. */
    public Optional<String> provisionalReceipt(boolean returned) {
        return scope.takesReceipts()
                ? Optional.of(scope.provisionalReceipt(returned).encode(Receipt.REPLY_ROOM))
                : Optional.empty();
    }

    /** Returns the receipt for a reply after an exception, if the caller takes one. It accounts for no work. */
    public Optional<String> receiptOfFailure() {
        return scope.takesReceipts() ? Optional.of(scope.emptyReceipt().encode(Receipt.REPLY_ROOM)) : Optional.empty();
    }

    /** Closes the scope, and returns the receipt for a reply that has not begun, if the caller takes one. */
    public Optional<String> end() {
        Scopes.close(scope);
        return scope.takesReceipts() ? Optional.of(scope.receipt().encode(Receipt.REPLY_ROOM)) : Optional.empty();
    }

    /** Closes the scope of a reply that has begun, and tells the coordinator what is void of its receipt. */
    public void endAfterReply(boolean failed) {
        Scopes.close(scope);
        scope.revocations(failed).forEach((key, except) -> {
            try {
                Exchange.query(scope.xid(), "qiao-revocation", Map.of("qiao-request", key, "qiao-delivery", except));
            } catch (TimeoutException | RuntimeException e) {
                if (failed) {
                    String cause =
                            "a handler has failed after its reply began, and the coordinator could not be told: ";
                    Hazard.ORPHAN_BRANCH.report(scope.xid(), cause + e);
                }
            }
        });
    }
}
