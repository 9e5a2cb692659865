package qiao.contract;

import com.google.protobuf.StringValue;
import io.grpc.MethodDescriptor;
import io.grpc.Server;
import io.grpc.ServerBuilder;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.ServerCalls;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import org.apache.seata.integration.grpc.interceptor.server.ServerTransactionInterceptor;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.stereotype.Component;

/** Serves requests over gRPC, with Seata's interceptor. */
@Component
@ConditionalOnProperty("contract.grpc-port")
class GrpcServer {
    static final MethodDescriptor<StringValue, StringValue> RUN = MethodDescriptor.<StringValue, StringValue>newBuilder()
            .setType(MethodDescriptor.MethodType.UNARY)
            .setFullMethodName("qiao.contract.Runner/Run")
            .setRequestMarshaller(ProtoUtils.marshaller(StringValue.getDefaultInstance()))
            .setResponseMarshaller(ProtoUtils.marshaller(StringValue.getDefaultInstance()))
            .build();

    private final Interpreter interpreter;
    private final Server server;

    GrpcServer(Interpreter interpreter, @Value("${contract.grpc-port}") int port) {
        this.interpreter = interpreter;
        ServerServiceDefinition service = ServerServiceDefinition.builder(RUN.getServiceName())
                .addMethod(RUN, ServerCalls.asyncUnaryCall(this::run))
                .build();
        server = ServerBuilder.forPort(port).intercept(new ServerTransactionInterceptor()).addService(service).build();
    }

    @EventListener(ApplicationReadyEvent.class)
    void start() throws IOException {
        server.start();
    }

    @EventListener(ContextClosedEvent.class)
    void stop() throws InterruptedException {
        server.shutdown().awaitTermination();
    }

    private void run(StringValue id, StreamObserver<StringValue> reply) {
        if (Runner.OVER_LIMIT.equals(id.getValue())) {
            reply.onError(Status.RESOURCE_EXHAUSTED.asException());
            return;
        }
        try {
            reply.onNext(StringValue.of(interpreter.handle(id.getValue())));
            reply.onCompleted();
        } catch (RuntimeException e) {
            reply.onError(Status.INTERNAL.withDescription(e.toString()).asException());
        }
    }
}
