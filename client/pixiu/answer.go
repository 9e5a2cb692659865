package pixiu

import (
	"context"
	"errors"
	"io"
	"net/http"

	pixiuhttp "github.com/apache/dubbo-go-pixiu/pkg/context/http"
	"github.com/apache/dubbo-go-pixiu/pkg/logger"

	"github.com/qiao-tx/qiao/tm"
)

// answer is an http.ResponseWriter that commits or rolls back the request's transaction just before the status is sent.
// The response can therefore reflect the transaction's outcome.
//
// All of Pixiu's responses pass through this writer, including the error responses for an unreachable service and for a
// filter that panics.
type answer struct {
	http.ResponseWriter
	tx *tm.Tx
	// request has the transaction's context, which ends when the transaction ends or the caller disconnects.
	request *http.Request
	cancel  context.CancelFunc
	// endCall records the service's reply, with its receipt.
	endCall func(status int)

	// decided is true once the commit or rollback has been requested.
	decided bool
	// replaced is true if the service's response contradicted the transaction's outcome, and an error response was sent
	// instead. The service's body is then discarded.
	replaced bool
}

// WriteHeader implements http.ResponseWriter. The first final status ends the transaction.
func (a *answer) WriteHeader(status int) {
	informational := status < http.StatusOK // A 1xx status is not final.
	if a.decided || informational {
		if !a.replaced {
			a.ResponseWriter.WriteHeader(status)
		}
		return
	}

	a.decided = true
	defer a.cancel()
	a.endCall(status)
	err := a.decide(status)
	if err == nil {
		a.ResponseWriter.WriteHeader(status)
		return
	}

	logger.Errorf("%s: %v", Kind, err)
	a.replaced = true
	clear(a.Header()) // Drop the service's headers, such as a cookie for work that was rolled back.
	a.Header().Set("Content-Type", "application/json")
	why := failure(err)
	a.ResponseWriter.WriteHeader(why.Status)
	_, _ = a.ResponseWriter.Write(why.ToJSON()) // Write fails only if the caller has disconnected.
}

// decide commits the transaction if status is below 400, and rolls it back otherwise. It returns an error if status
// would mislead the caller about the outcome, for example because the commit failed.
//
// If the caller has disconnected, the request's context is cancelled, and Commit rolls back instead. That is intended:
// the caller has not learned that the work was done, and may repeat the request.
func (a *answer) decide(status int) error {
	if status < http.StatusBadRequest {
		return a.tx.Commit(a.request.Context())
	}
	err := a.tx.Rollback(a.request.Context())
	if errors.Is(err, tm.ErrHeuristic) { // The transaction did not end as decided, so some of its work may remain.
		return err
	}
	// After any other error the transaction still cannot commit, so the service's
	// error status remains true.
	if err != nil {
		logger.Errorf("%s: %v; the coordinator rolls it back when its time-out has passed, at the latest", Kind, err)
	}
	return nil
}

// failure converts an error from decide into the response for the caller.
func failure(err error) *pixiuhttp.ErrorResponse {
	switch {
	case errors.Is(err, tm.ErrHeuristic): // This takes precedence if err matches several cases.
		return pixiuhttp.InternalError.WithError(errors.New("the transaction did not end as decided; an operator has to look at it"))
	case errors.Is(err, tm.ErrOutcomeUnknown):
		return pixiuhttp.InternalError.WithError(errors.New("whether the work was done is not known"))
	case errors.Is(err, tm.ErrTimedOut):
		return pixiuhttp.GatewayTimeout.WithError(errors.New("the transaction has timed out; what was done is rolled back"))
	}
	return pixiuhttp.InternalError.WithError(errors.New("what was done is rolled back"))
}

// Write implements http.ResponseWriter.
func (a *answer) Write(body []byte) (int, error) {
	if !a.decided {
		a.WriteHeader(http.StatusOK)
	}
	if a.replaced {
		return len(body), nil
	}
	return a.ResponseWriter.Write(body)
}

// Unwrap returns the underlying writer, for http.ResponseController.
func (a *answer) Unwrap() http.ResponseWriter { return a.ResponseWriter }

// closeAtEnd closes stream when ctx ends, which interrupts a blocked read. Calling stop cancels this.
func closeAtEnd(ctx context.Context, stream io.Closer) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = stream.Close() })
}
