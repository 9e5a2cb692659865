package io.github.qiaotx.spring.servlet;

import io.github.qiaotx.spring.call.Incoming;
import io.github.qiaotx.spring.call.ThreadXid;
import io.github.qiaotx.spring.support.Binding;
import java.util.concurrent.Callable;
import org.springframework.web.context.request.NativeWebRequest;
import org.springframework.web.context.request.async.CallableProcessingInterceptor;

/**
 * Runs the {@code Callable} that a controller returns in the global transaction of its request. Seata alone would run
 * it outside of any transaction.
 */
final class JoiningCallables implements CallableProcessingInterceptor {
    private final Incoming incoming;
    private volatile String xid;
    private volatile Binding binding;

    JoiningCallables(Incoming incoming) {
        this.incoming = incoming;
    }

    /** Captures the XID from the controller's thread. There is none if the application has left the transaction. */
    @Override
    public <T> void beforeConcurrentHandling(NativeWebRequest request, Callable<T> task) {
        xid = ThreadXid.get();
    }

    @Override
    public <T> void preProcess(NativeWebRequest request, Callable<T> task) {
        if (xid != null && ThreadXid.get() == null) {
            ThreadXid.bind(xid);
            binding = incoming.bind();
        }
    }

    @Override
    public <T> void postProcess(NativeWebRequest request, Callable<T> task, Object result) {
        if (binding != null) {
            binding.close();
            binding = null;
            ThreadXid.unbind();
        }
    }
}
