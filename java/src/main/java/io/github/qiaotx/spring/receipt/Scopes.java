package io.github.qiaotx.spring.receipt;

import io.github.qiaotx.spring.support.Binding;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Tracks the open scopes of this process, and finds the scope to which the current thread's work belongs. */
public final class Scopes {
    private static final ThreadLocal<Scope> BOUND = new ThreadLocal<>();
    private static final Map<String, List<Scope>> OPEN = new ConcurrentHashMap<>();

    private Scopes() {}

    public static void open(Scope scope) {
        OPEN.merge(
                scope.xid(),
                Collections.singletonList(scope),
                (some, more) -> Stream.concat(some.stream(), more.stream()).collect(Collectors.toList()));
    }

    public static void close(Scope scope) {
        OPEN.computeIfPresent(scope.xid(), (xid, scopes) -> {
            List<Scope> others = scopes.stream().filter(other -> other != scope).collect(Collectors.toList());
            return others.isEmpty() ? null : others;
        });
    }

    /** Binds a handler's scope to the current thread, until the result is closed. */
    public static Binding bind(Scope scope) {
        return Binding.of(BOUND, scope);
    }

    /** Returns the handler's scope that is bound to the current thread, if it belongs to the given transaction. */
    public static Optional<Scope> bound(String xid) {
        return Optional.ofNullable(BOUND.get()).filter(scope -> scope.xid().equals(xid));
    }

    /**
     * Returns the scope of the current thread's work. That is normally the scope bound to the thread.
     *
     * <p>Applications pass only the XID to their other threads, so those threads have no bound scope. Their work
     * belongs to the initiator if it is in this process, and otherwise to the transaction's only running handler. If
     * several handlers are running, the result is empty.
     */
    public static Optional<Scope> current(String xid) {
        Optional<Scope> bound = bound(xid);
        if (bound.isPresent()) {
            return bound;
        }
        List<Scope> scopes = all(xid);
        if (scopes.size() == 1) {
            return Optional.of(scopes.get(0));
        }
        return scopes.stream().filter(Scope::isInitiator).findAny();
    }

    /**
     * Returns the suffix of the request key for a branch of the current thread. It is empty if the branch could belong
     * to any of several scopes.
     */
    public static String mark(String xid) {
        return current(xid)
                .map(Scope::mark)
                .orElseGet(() -> all(xid).isEmpty() ? Call.of(xid).trailMark() : "");
    }

    public static List<Scope> all(String xid) {
        return OPEN.getOrDefault(xid, Collections.emptyList());
    }
}
