package qiao.contract;

import org.apache.dubbo.rpc.Filter;
import org.apache.dubbo.rpc.Invocation;
import org.apache.dubbo.rpc.Invoker;
import org.apache.dubbo.rpc.Result;
import org.apache.dubbo.rpc.RpcException;

/** Rejects the calls that the test selects, before their handler runs. */
public class DubboRateLimit implements Filter {
    @Override
    public Result invoke(Invoker<?> next, Invocation invocation) {
        if (Runner.OVER_LIMIT.equals(invocation.getArguments()[0])) {
            throw new RpcException(RpcException.LIMIT_EXCEEDED_EXCEPTION, "too many requests");
        }
        return next.invoke(invocation);
    }
}
