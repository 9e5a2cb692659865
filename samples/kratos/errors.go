package main

import (
	"context"
	"net/http"

	"github.com/go-kratos/kratos/v2/errors"
	"github.com/go-kratos/kratos/v2/middleware"

	"github.com/qiao-tx/qiao/tm"
)

// The services report a refused order to each other with status 400. They cannot use 422, because gRPC has no matching
// code and the caller would see 500.
var (
	errNoStock = errors.BadRequest("NO_STOCK", "not enough in stock")
	errNoMoney = errors.BadRequest("NO_MONEY", "not enough money")
)

// transactionErrors is middleware that gives Qiao's errors a status code and a reason. Without it, Kratos would respond
// to all of them with 500. The callers' circuit breakers count 500 as a failure, so one contended row could shut off a
// healthy service.
func transactionErrors(next middleware.Handler) middleware.Handler {
	return func(ctx context.Context, request any) (any, error) {
		reply, err := next(ctx, request)
		switch {
		case errors.Is(err, tm.ErrOutcomeUnknown), errors.Is(err, tm.ErrHeuristic):
			// This case must come first, because an error may match several cases.
			return nil, errors.InternalServer("OUTCOME_UNKNOWN", "do not repeat the request").WithCause(err)
		case errors.Is(err, tm.ErrLockConflict):
			return nil, errors.Conflict("LOCK_CONFLICT", "busy; try again").WithCause(err)
		}
		return reply, err
	}
}

// forCustomer changes the status of a refused order from 400 to 422, so that the customer can distinguish it from a
// malformed request. Other errors are returned unchanged.
func forCustomer(err error) error {
	if e := errors.FromError(err); e.Reason == errNoStock.Reason || e.Reason == errNoMoney.Reason {
		return errors.New(http.StatusUnprocessableEntity, e.Reason, e.Message)
	}
	return err
}
