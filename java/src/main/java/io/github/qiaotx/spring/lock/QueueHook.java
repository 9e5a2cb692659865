package io.github.qiaotx.spring.lock;

import io.github.qiaotx.spring.seata.Coordinator;
import io.github.qiaotx.spring.seata.RequestKeys;
import org.apache.seata.core.exception.TransactionExceptionCode;
import org.apache.seata.core.protocol.ResultCode;
import org.apache.seata.core.protocol.RpcMessage;
import org.apache.seata.core.protocol.transaction.BranchRegisterRequest;
import org.apache.seata.core.protocol.transaction.BranchRegisterResponse;
import org.apache.seata.core.protocol.transaction.GlobalLockQueryResponse;
import org.apache.seata.core.rpc.hook.RpcHook;

/**
 * Connects the lock queue to the requests that Seata's client sends by itself. It gives a branch's
 * registration the name of its {@link Reservation}, and passes the response on to that
 * reservation. Seata loads this hook through its service loader, and calls it on the thread that sends the request.
 */
public final class QueueHook implements RpcHook {
    @Override
    public void doBeforeRequest(String address, RpcMessage request) {
        if (!Coordinator.enabled()) {
            return;
        }
        Object body = request.getBody();
        if (body.getClass() == BranchRegisterRequest.class && Coordinator.serves(address)) {
            Reservation.of((BranchRegisterRequest) body)
                    .flatMap(Reservation::takeRequestKey)
                    .ifPresent(key -> request.putHead(RequestKeys.HEAD, key));
        }
    }

    @Override
    public void doAfterResponse(String address, RpcMessage request, Object response) {
        if (request.getBody() instanceof BranchRegisterRequest && request.getHead(LockQueue.HOLDER) == null) {
            BranchRegisterRequest body = (BranchRegisterRequest) request.getBody();
            Reservation.of(body).ifPresent(reservation -> answered(reservation, body, response));
        }
    }

    private static void answered(Reservation reservation, BranchRegisterRequest request, Object response) {
        if (response instanceof GlobalLockQueryResponse && !((GlobalLockQueryResponse) response).isLockable()) {
            reservation.conflictRepeatsStatement();
        }
        if (!(response instanceof BranchRegisterResponse)) {
            return;
        }
        BranchRegisterResponse answer = (BranchRegisterResponse) response;
        if (answer.getResultCode() == ResultCode.Success) {
            reservation.registered();
            return;
        }
        TransactionExceptionCode code = answer.getTransactionExceptionCode();
        if (code != TransactionExceptionCode.LockKeyConflict
                && code != TransactionExceptionCode.LockKeyConflictFailFast) {
            return;
        }
        reservation.returnRequestKey();
        // Seata runs an autocommit statement again. In an explicit transaction it only repeats the registration.
        if (!String.valueOf(request.getApplicationData()).contains(LockQueue.EXPLICIT_TRANSACTION)) {
            reservation.conflictRepeatsStatement();
        } else if (reservation.isOutOfTime()) {
            answer.setTransactionExceptionCode(TransactionExceptionCode.LockKeyConflictFailFast);
        }
    }
}
