package io.github.qiaotx.spring.receipt;

import static io.github.qiaotx.spring.receipt.Receipt.base36;

import io.github.qiaotx.spring.caller.Caller;
import io.github.qiaotx.spring.support.Texts;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.Collectors;

/**
 * One execution of code in a global transaction: the initiator's method, or one run of a handler. It marks the branches
 * of that execution, numbers its calls, and collects its receipt.
 */
public final class Scope {
    /** The range in which a handler begins to number its calls, so that the paths of its runs differ. */
    private static final int FIRST_NUMBERS = 1 << 20;

    private static final int MAX_CALL_NAME = 120;
    private static final int MAX_CALL_NAMES = 4000;

    private final Call served;
    private final boolean initiator;
    private final long id;
    private final Caller caller;
    private final Set<String> confirmedKeys = new HashSet<>();
    private final List<OutgoingCall> calls = new ArrayList<>();

    /** The paths that a provisional receipt has left unverified. */
    private final List<String> excused = new ArrayList<>();

    /** The beginning of the paths of further calls. */
    private String prefix;

    private boolean marked;
    private boolean replyHasBegun;

    /** Whether the scope has registered a branch or made a call. */
    private boolean started;

    Scope(Call served, boolean initiator, long id, Caller caller) {
        this.served = served;
        this.initiator = initiator;
        this.id = id;
        this.caller = caller;
        this.prefix = served.path();
    }

    public static Scope ofInitiator(String xid, boolean checked, Caller caller) {
        return new Scope(
                new Call(xid, Collections.singletonMap("checked", checked ? "1" : "0")), true, newId(), caller);
    }

    public static Scope ofHandler(Call call, Caller caller) {
        return new Scope(call, false, newId(), caller);
    }

    private static long newId() {
        return ThreadLocalRandom.current().nextLong() | 1; // 0 stands for no scope
    }

    public String xid() {
        return served.xid();
    }

    /** Returns the caller of the request in which the scope runs. */
    public Caller caller() {
        return caller;
    }

    /** Returns whether this transaction commits both attempts if the scope's caller repeats its request. */
    public boolean repetitionWouldCommit() {
        return !initiator && !served.checked();
    }

    /** Records that the coordinator has accepted a branch of this scope. */
    public synchronized void markStarted() {
        started = true;
    }

    /**
     * Returns whether the scope must not write, because its caller has given up before it has done anything. A scope
     * that has started may finish: an idempotent service answers the repeated call from the work of the first. In a
     * checked transaction the write is an orphan, and the rollback that follows is safer than a commit without it.
     */
    public synchronized boolean isAbandoned() {
        return repetitionWouldCommit() && !started && caller.hasGivenUp();
    }

    boolean isInitiator() {
        return initiator;
    }

    /** Returns whether the transaction's initiator compares receipts. If not, the scope collects nothing. */
    public boolean takesReceipts() {
        return initiator || !served.path().isEmpty();
    }

    /** Returns the end of the request key for a new branch. */
    public synchronized String mark() {
        marked = true;
        return takesReceipts() ? markText() : served.trailMark();
    }

    /** Counts a branch that the coordinator has stored with a request key, if that has this scope's mark. */
    public synchronized void confirm(String requestKey) {
        if (requestKey.endsWith(markText())) {
            confirmedKeys.add(requestKey);
        }
    }

    private String markText() {
        return "~q~" + base36(id) + "~" + served.path();
    }

    /** Begins a call to another service. */
    public synchronized OutgoingCall call(String name) {
        started = true;
        String limits = limit("wait", caller.timeToQueue())
                + (repetitionWouldCommit() ? limit("deadline", caller.timeToReply()) : "");
        if (!takesReceipts()) {
            return new OutgoingCall(served, name, "", served.child("") + limits);
        }
        long number = calls.size() + 1 + (initiator ? 0 : Long.remainderUnsigned(id, FIRST_NUMBERS));
        String path = extend(prefix, base36(number));
        // A header that is sent on unchanged counts as forwarded by a proxy.
        String from = path.equals(served.path()) ? ";from=" + base36(id) : "";
        OutgoingCall call = new OutgoingCall(served, name, path, served.child(path) + from + limits);
        calls.add(call);
        return call;
    }

    private static String limit(String parameter, long millis) {
        return millis < Caller.NEVER ? ";" + parameter + "=" + millis : "";
    }

    private static String extend(String path, String step) {
        String longer = path + step + ".";
        return longer.length() <= Call.MAX_PATH ? longer : path;
    }

    /** Returns the receipt of a handler that has thrown. It accounts for no work, and names the exception. */
    public synchronized Receipt receiptOfFailure(String exception) {
        Receipt receipt = emptyReceipt();
        receipt.addHiddenError(new HiddenError(exception, ""));
        return receipt;
    }

    private Receipt emptyReceipt() {
        Receipt receipt = new Receipt(served.transaction());
        receipt.setDelay(caller.delay());
        return receipt;
    }

    /** Returns the receipt of a scope that has done its work. */
    public synchronized Receipt receipt() {
        Receipt receipt = emptyReceipt();
        if (marked) {
            receipt.addScope(id, confirmedKeys.size());
        }
        calls.forEach(call -> call.addTo(receipt));
        return receipt;
    }

    /**
     * Returns the receipt for a reply that begins while the scope is open. It leaves later calls unverified, unless that
     * would hide a stored reply from a retry.
     *
     * @param returned whether the application's method has returned, so that only filters and the like still run
     */
    public synchronized Receipt provisionalReceipt(boolean returned) {
        replyHasBegun = true;
        if (excused.isEmpty() && !(returned && mayBeStoredReply())) {
            prefix = extend(prefix, "0" + base36(id >>> 40)); // no call's number begins with 0
            excused.add(prefix);
            calls.stream().filter(OutgoingCall::unanswered).forEach(call -> excused.add(call.path()));
        }
        Receipt receipt = emptyReceipt();
        excused.forEach(receipt::addUnverified);
        receipt.addScope(id, confirmedKeys.size());
        receipt.addAll(receipt());
        return receipt;
    }

    private boolean mayBeStoredReply() {
        return served.retry() && receipt().provesNoWork() && calls.stream().noneMatch(OutgoingCall::unanswered);
    }

    /**
     * Returns the claims that correct a provisional receipt once the handler has ended: for each request key, the
     * receipt of what still counts. Only a checked transaction pays requests for the outcomes of later calls.
     */
    public synchronized Map<String, String> revocations(boolean failed) {
        if (failed && replyHasBegun) {
            return Collections.singletonMap(base36(id) + ":" + served.path(), "0");
        }
        Map<String, String> claims = new LinkedHashMap<>();
        for (String path : excused) {
            List<OutgoingCall> below =
                    calls.stream().filter(call -> call.path().startsWith(path)).collect(Collectors.toList());
            if (served.checked() && !below.isEmpty() && !path.equals(served.path())) {
                Receipt except = new Receipt(served.transaction());
                below.forEach(call -> call.addTo(except));
                claims.put("0:" + path, except.encode(Receipt.REPLY_ROOM));
            }
        }
        return claims;
    }

    /** Returns the names of the calls in the order of their numbers, so that a mismatch can name one. */
    public synchronized String callNames() {
        StringBuilder text = new StringBuilder();
        for (OutgoingCall call : calls) {
            String word = Texts.escape(Texts.truncate(call.name(), MAX_CALL_NAME));
            if (text.length() + word.length() >= MAX_CALL_NAMES) {
                break;
            }
            text.append(word).append(' ');
        }
        return text.toString().trim();
    }
}
