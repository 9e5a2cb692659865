package io.github.qiaotx.spring.seata;

import io.github.qiaotx.spring.receipt.Scopes;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelInboundHandlerAdapter;
import org.apache.seata.core.protocol.AbstractIdentifyResponse;
import org.apache.seata.core.protocol.AbstractResultMessage;
import org.apache.seata.core.protocol.MessageFuture;
import org.apache.seata.core.protocol.RpcMessage;
import org.apache.seata.core.protocol.transaction.BranchRegisterRequest;
import org.apache.seata.core.rpc.netty.AbstractNettyRemotingClient;
import org.apache.seata.core.rpc.netty.TmNettyRemotingClient;
import org.apache.seata.core.rpc.processor.RemotingProcessor;

/**
 * Reads the head maps of responses, which Seata does not pass to any hook. This class processes only the responses to
 * keep-alives and to a connection's registration. At the registration it adds an observer to the connection's Netty pipeline, so that Seata's own
 * processors still handle all other messages.
 */
final class HeadMapReader implements RemotingProcessor {
    private final AbstractNettyRemotingClient client;

    HeadMapReader(AbstractNettyRemotingClient client) {
        this.client = client;
    }

    @Override
    public void process(ChannelHandlerContext context, RpcMessage answer) {
        boolean accepted = answer.getBody() instanceof AbstractIdentifyResponse
                && ((AbstractIdentifyResponse) answer.getBody()).isIdentified();
        if (accepted && context.pipeline().get(Observer.class) == null) {
            context.pipeline().addBefore(context.name(), null, new Observer());
            Coordinator.welcome(context.channel(), answer.getHeadMap(), client instanceof TmNettyRemotingClient);
        }
        MessageFuture waiting = client.getFutures().remove(answer.getId());
        if (waiting != null) { // Seata does not wait when it registers an additional resource
            waiting.setResultMessage(answer.getBody());
        }
    }

    /**
     * Counts a registered branch in its scope, if the response repeats the request key. The leader repeats the key only
     * if it has stored the key in the place where it looks for marks at the commit.
     */
    private static void countBranch(RpcMessage request, RpcMessage answer) {
        String key = answer.getHead(RequestKeys.HEAD);
        if (key != null && request.getBody() instanceof BranchRegisterRequest) {
            BranchRegisterRequest branch = (BranchRegisterRequest) request.getBody();
            Scopes.all(branch.getXid()).forEach(scope -> scope.confirm(key));
        }
    }

    private final class Observer extends ChannelInboundHandlerAdapter {
        @Override
        public void channelRead(ChannelHandlerContext context, Object message) {
            if (message instanceof RpcMessage && ((RpcMessage) message).getBody() instanceof AbstractResultMessage) {
                RpcMessage answer = (RpcMessage) message;
                MessageFuture waiting = client.getFutures().get(answer.getId());
                if (waiting != null) {
                    Exchange.answered(waiting.getRequestMessage(), answer.getHeadMap());
                    countBranch(waiting.getRequestMessage(), answer);
                }
            }
            context.fireChannelRead(message);
        }

        @Override
        public void handlerRemoved(ChannelHandlerContext context) {
            Coordinator.forget(context.channel());
        }
    }
}
