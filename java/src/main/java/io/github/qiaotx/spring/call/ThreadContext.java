package io.github.qiaotx.spring.call;

import io.github.qiaotx.spring.receipt.Scope;
import io.github.qiaotx.spring.receipt.Scopes;
import io.github.qiaotx.spring.support.Binding;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Optional;
import org.apache.seata.core.context.GlobalLockConfigHolder;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.core.model.BranchType;
import org.apache.seata.core.model.GlobalLockConfig;

/** The thread-local state that makes work a part of a global transaction, captured for use on another thread. */
public final class ThreadContext {
    private final String xid;
    private final BranchType branchType = RootContext.getBranchType();
    private final GlobalLockConfig lockConfig = GlobalLockConfigHolder.getCurrentGlobalLockConfig();
    private final boolean acceptsErrors = AcceptedErrors.active();
    private final Optional<Scope> scope;

    private ThreadContext(String xid) {
        this.xid = xid;
        this.scope = Scopes.current(xid);
    }

    /** Captures the state of the current thread. The result is empty outside of a global transaction. */
    public static Optional<ThreadContext> capture() {
        return Optional.ofNullable(RootContext.getXID()).map(ThreadContext::new);
    }

    public String xid() {
        return xid;
    }

    /** Returns whether the work of called services joins the transaction. That of a TCC try or a saga step does not. */
    public boolean propagates() {
        return branchType != BranchType.TCC && branchType != BranchType.SAGA;
    }

    /** Returns whether the transaction's method or the handler has returned. */
    public boolean hasEnded() {
        return scope.isPresent() && !Scopes.all(xid).contains(scope.get());
    }

    Optional<Scope> scope() {
        return scope;
    }

    /** Binds the state to the current thread, until the result is closed. */
    public Binding bind() {
        Deque<Binding> bindings = new ArrayDeque<>();
        bindings.push(bindSeata());
        if (scope.isPresent()) {
            bindings.push(Scopes.bind(scope.get()));
            bindings.push(scope.get().caller().bind());
        }
        if (acceptsErrors) {
            bindings.push(AcceptedErrors.bind());
        }
        return () -> bindings.forEach(Binding::close);
    }

    private Binding bindSeata() {
        String previousXid = RootContext.getXID();
        BranchType previousType = RootContext.unbindBranchType();
        GlobalLockConfig previousConfig = GlobalLockConfigHolder.setAndReturnPrevious(lockConfig);
        RootContext.bind(xid);
        RootContext.bindBranchType(branchType);
        return () -> {
            GlobalLockConfigHolder.setAndReturnPrevious(previousConfig);
            RootContext.unbindBranchType();
            RootContext.unbind();
            Optional.ofNullable(previousXid).ifPresent(RootContext::bind);
            Optional.ofNullable(previousType).ifPresent(RootContext::bindBranchType);
        };
    }
}
