package client

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// This file sends single attempts of a request to the coordinator, and waits for
// their responses. Client.call decides whether to make another attempt. A link is
// the connection to one coordinator node, which runs either Qiao or Seata's Java
// coordinator. The pool holds all links. To fail over is to repeat the request on
// another node.

const (
	// attemptsPerTimeout is the number of attempts that share the timeout of a retryable request. For example, a
	// request with a timeout of 15 s is sent again after 5 s without a response.
	attemptsPerTimeout = 3
	// minAttemptTimeout is the shortest timeout of one attempt. Dividing a short timeout further would only add load to
	// a busy coordinator.
	minAttemptTimeout = time.Second
	// resultBufferSize is the number of attempt results that are buffered for one request, including late responses to
	// earlier attempts.
	resultBufferSize = 8
)

// attemptResult is the response or error of one attempt.
type attemptResult struct {
	from     *link
	response rpc.Response
	err      error
}

// cause describes why the attempt failed: either the transport error, or the node's refusal.
func (r attemptResult) cause() error {
	if r.err != nil {
		return fmt.Errorf("%s: %w", r.from.address, r.err)
	}
	refusal, _ := protocol.ResultOf(r.response.Message)
	return fmt.Errorf("%s refused: %s (%s)", r.from.address, refusal.Message, refusal.Exception)
}

// attempts tracks the attempts to send one request. Client.call uses one for each request. A late response to an
// earlier attempt is still accepted, so that a request does not fail only because its node is slow.
//
// Values are recycled through pool.freeAttempts, to save allocations.
type attempts struct {
	pool *pool
	ctx  requestContext
	// attemptTimeout is the timeout of one attempt. It is 0 until the first attempt is sent to a Qiao node.
	attemptTimeout time.Duration
	// requestTimeout is the timeout of the whole request, regardless of the caller's deadline.
	requestTimeout time.Duration
	// outstanding counts the attempts whose results have not yet been received from the results channel.
	outstanding int

	// The remaining fields are reused by the next request when the value is recycled.
	results chan attemptResult
	timer   *time.Timer // timer limits the wait in await.
	head    ext.Head    // head is a reusable map for the request's extension headers, to save an allocation.
	// deliver is the callback for attempts on link, and sends their results to the results channel. It is cached, so
	// that consecutive attempts on the same link share one closure.
	link    *link
	deliver func(rpc.Response, error)
}

// newAttempts returns the state for a new request with the given timeout. The caller must call release, and must not
// use the ctx field after that.
func (p *pool) newAttempts(caller context.Context, timeout time.Duration) *attempts {
	a, ok := p.freeAttempts.Get().(*attempts)
	if !ok {
		a = &attempts{pool: p, results: make(chan attemptResult, resultBufferSize), timer: time.NewTimer(math.MaxInt64), head: ext.Head{}}
	}
	a.ctx = requestContext{Context: caller, deadline: time.Now().Add(timeout)}
	a.attemptTimeout = 0
	a.requestTimeout = timeout
	return a
}

// release ends the request. It recycles a for a later request, unless the result of an attempt may still arrive.
func (a *attempts) release() {
	a.ctx.release()
	if a.outstanding == 0 {
		a.ctx = requestContext{}
		a.pool.freeAttempts.Put(a)
	}
}

// addAttempt counts a new attempt on l as outstanding, and returns the callback that receives its result.
func (a *attempts) addAttempt(l *link) func(rpc.Response, error) {
	a.outstanding++
	if a.link != l {
		a.link = l
		a.deliver = func(answer rpc.Response, err error) {
			select {
			case a.results <- attemptResult{l, answer, err}:
			default: // The callback must not block. The buffer is full, so other attempts have delivered results.
			}
		}
	}
	return a.deliver
}

// recordInThrottle wraps the callback of a begin request, so that the link's
// throttle records the response before respond is called. The throttle rejects some
// begin requests locally while the node is overloaded.
func (l *link) recordInThrottle(respond func(rpc.Response, error)) func(rpc.Response, error) {
	return func(answer rpc.Response, err error) {
		if err == nil {
			l.throttle.record(answer, time.Now())
		}
		respond(answer, err)
	}
}

// send makes one attempt: it sends r over l, and waits for a response, which may belong to an earlier attempt.
//
// On a Qiao node, the wait can end before the request's deadline in two cases. If a duplicate of r is harmless, the
// attempt has its own shorter timeout. The wait also ends if l is unresponsive and r can fail over to another node. On
// a Java node, send waits until the deadline.
func (a *attempts) send(l *link, r request) attemptResult {
	ctx := &a.ctx
	if result, ok := a.lateResult(); ok {
		return result
	}
	clear(a.head)
	message, head := r.messageFor(l, a.head)
	if !l.isQiao() {
		response, err := l.conn.Call(ctx, message, nil)
		return attemptResult{l, response, err}
	}

	isBegin := kindOf(message) == kindBegin
	if isBegin {
		if refusal, ok := l.throttle.rejects(time.Now()); ok {
			return attemptResult{from: l, response: refusal}
		}
	}
	if err := ctx.Err(); err != nil {
		return attemptResult{from: l, err: &rpc.Error{Op: "call", Type: message.TypeCode(), Err: err}}
	}

	wait := ctx.timeLeft()
	if a.attemptTimeout == 0 {
		// The node may hold the request for r.maxHold while it waits for row locks.
		// Every attempt gets that full time, and a share of the remaining time.
		share := (wait - r.maxHold) / attemptsPerTimeout
		a.attemptTimeout = r.maxHold + max(share, minAttemptTimeout)
	}
	respond := a.addAttempt(l)
	if isBegin {
		wait = a.requestTimeout // Listen past the caller's deadline, so that rollBackLateBegin can end an unwanted transaction.
		respond = l.recordInThrottle(respond)
	}
	l.conn.Ask(message, head, wait, respond)

	// A duplicate is harmless, except for the registration of a TCC or XA branch
	// without an idempotency key.
	mayFailOver := r.idempotencyKey != "" || kindOf(message) != kindRegister
	result, err := a.await(l, r.retriesOnTimeout(), mayFailOver)
	if err == nil {
		return result
	}
	if ctxErr := contextError(ctx); ctxErr != nil {
		err = ctxErr
	}
	return attemptResult{from: l, err: &rpc.Error{Op: "call", Type: message.TypeCode(), Sent: true, Err: err}}
}

// lateResult returns a response to an earlier attempt, if one has arrived. It discards the errors of earlier attempts.
func (a *attempts) lateResult() (result attemptResult, ok bool) {
	for len(a.results) > 0 {
		result = <-a.results
		a.outstanding--
		if result.err == nil {
			return result, true
		}
	}
	return attemptResult{}, false
}

// errUnresponsive is the error of an attempt that was given up so that the request can fail over. The unresponsive node
// may still execute the request.
var errUnresponsive = fmt.Errorf("%w: the node has not even answered a heartbeat for %v", rpc.ErrTimeout, answerIdle)

// await waits for the result of the attempt on l, or for a late response from a node that was tried earlier. It returns
// an error when the request's context ends, and earlier in two cases:
//   - If mayRetry is true, it gives up after the timeout of one attempt.
//   - If mayFailOver is true, it gives up as soon as l is unresponsive and another node is available.
func (a *attempts) await(l *link, mayRetry, mayFailOver bool) (attemptResult, error) {
	ctx := &a.ctx
	wait := ctx.timeLeft()
	timesOutFirst := mayRetry && a.attemptTimeout < wait
	if timesOutFirst {
		wait = a.attemptTimeout
	}
	a.timer.Reset(wait)
	defer a.timer.Stop()

	// ctx.Done allocates a timer and a channel, so it is called only when the context is about to end.
	done := ctx.callerDone()
	// At most one of these two channels is not nil. If l falls silent and there is no other node, the loop waits for
	// the pool to change, and then checks l again.
	var silent, poolChanged <-chan struct{}
	if mayFailOver {
		silent = l.conn.Silent()
	}
	for {
		select {
		case result := <-a.results:
			a.outstanding--
			// Ignore the error of an earlier attempt on another link.
			if result.err == nil || result.from == l {
				return result, nil
			}
		case <-silent:
			canFailOver, nextChange := a.pool.hasAlternative(l)
			if canFailOver {
				return attemptResult{}, errUnresponsive
			}
			silent = nil
			poolChanged = nextChange
		case <-poolChanged:
			silent = l.conn.Silent()
			poolChanged = nil
		case <-a.timer.C:
			if timesOutFirst {
				return attemptResult{}, fmt.Errorf("%w: %v", rpc.ErrTimeout, a.attemptTimeout)
			}
			// The request's deadline has come. Let the context report the error.
			done = ctx.Done()
		case <-done:
			if err := context.Cause(ctx); err != nil {
				return attemptResult{}, err
			}
			done = ctx.Done()
		}
	}
}
