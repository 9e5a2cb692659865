package qiaokitex

import (
	"context"
	"errors"
	"sync"

	"github.com/cloudwego/kitex/pkg/rpcinfo"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/protocol/xid"
)

var errDiscarded = errors.New("the reply did not reach the caller")

// attemptTracer withdraws the receipts of replies that the application never sees. A receipt is the part of a reply
// that identifies the server's work. Accepting it makes that work part of the commit.
//
// Kitex's timeouts, retries and backup requests run outside of all middleware. So a middleware can see two successful
// attempts of one call, and accepting both receipts would commit the work twice. Only a tracer sees the whole call.
type attemptTracer struct{}

// attempt is one try of a call. With retries or backup requests, a call has several attempts.
type attempt struct {
	call *carry.Outgoing
	info rpcinfo.RPCInfo
	err  error // nil for a business error
}

// attempts holds the attempts of one call that have ended.
type attempts struct {
	mu       sync.Mutex
	ended    []attempt
	returned bool // the call has returned to the application
	// done ends the record of markRunning. It is nil before the first attempt.
	done func(error)
}

type attemptsKey struct{}

// Start implements stats.Tracer.
func (attemptTracer) Start(ctx context.Context) context.Context {
	if xid.Owner(ctx) == "" { // ctx works for no global transaction
		return ctx
	}
	return context.WithValue(ctx, attemptsKey{}, new(attempts))
}

// Finish implements stats.Tracer. It withdraws the receipts of all attempts except the attempt whose outcome Kitex
// returns to the application. ctx holds the RPCInfo of that attempt.
func (attemptTracer) Finish(ctx context.Context) {
	all, ok := ctx.Value(attemptsKey{}).(*attempts)
	if !ok || xid.Owner(ctx) == "" {
		return
	}
	chosen := rpcinfo.GetRPCInfo(ctx)
	all.mu.Lock()
	defer all.mu.Unlock()
	all.returned = true
	if all.done != nil {
		defer all.done(chosen.Stats().Error())
	}
	for _, a := range all.ended {
		// The application has seen this attempt's outcome only if Kitex chose the
		// attempt, and did not replace its result with another error, such as a
		// timeout. errors.Is is also true if both errors are nil.
		reachedCaller := a.info == chosen && errors.Is(chosen.Stats().Error(), a.err)
		if !reachedCaller {
			_ = a.call.Done(errDiscarded) // reporting a failure withdraws the receipt
		}
	}
}

// markRunning records at a call's first attempt that the call is running, until it returns to the application.
func markRunning(ctx context.Context, name string) {
	all, ok := ctx.Value(attemptsKey{}).(*attempts)
	if !ok {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.done == nil && !all.returned {
		all.done = carry.Running(ctx, name)
	}
}

// recordAttempt passes an attempt's outcome to [carry.Outgoing.Done], and keeps the attempt for Finish.
func recordAttempt(ctx context.Context, a attempt, failure error, header map[string][]string) error {
	all, ok := ctx.Value(attemptsKey{}).(*attempts)
	if !ok { // An outer middleware has begun a transaction for this attempt alone.
		return a.call.Done(failure, header)
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.returned { // the attempt has ended after its call, so the application never sees the reply
		return a.call.Done(errDiscarded)
	}
	all.ended = append(all.ended, a)
	return a.call.Done(failure, header)
}
