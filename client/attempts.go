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

const (
	// attemptsPerTimeout is how many attempts share the time-out of a retryable request.
	attemptsPerTimeout = 3
	// minAttemptTimeout keeps short time-outs from being divided, which would add load to a busy coordinator.
	minAttemptTimeout = time.Second
	// lateAnswers is how many responses to earlier attempts are buffered for one request.
	lateAnswers = 8
)

// attemptResult is the response or error of one attempt.
type attemptResult struct {
	from   *link
	answer rpc.Response
	err    error
}

// cause is the reason for another attempt.
func (h attemptResult) cause() error {
	if h.err != nil {
		return fmt.Errorf("%s: %w", h.from.address, h.err)
	}
	refusal, _ := protocol.ResultOf(h.answer.Message)
	return fmt.Errorf("%s refused: %s (%s)", h.from.address, refusal.Message, refusal.Exception)
}

// attempts tracks the attempts of one request. Late responses still count, so that a slow node does not fail a
// request that it would have answered.
type attempts struct {
	pool *pool
	ctx  requestContext
	// timeout is that of one attempt, and 0 until one goes to a node of Qiao. limit is that of the request, whatever its
	// caller's deadline.
	timeout, limit time.Duration
	// awaited counts the attempts whose results have not been taken.
	awaited int

	// The other fields serve one request after another.
	results chan attemptResult
	timer   *time.Timer
	head    ext.Head
	// deliver takes the results of attempts on link.
	link    *link
	deliver func(rpc.Response, error)
}

// newAttempts begins a request. Nothing may use its ctx after release.
func (p *pool) newAttempts(caller context.Context, limit time.Duration) *attempts {
	a, ok := p.released.Get().(*attempts)
	if !ok {
		a = &attempts{pool: p, results: make(chan attemptResult, lateAnswers), timer: time.NewTimer(math.MaxInt64), head: ext.Head{}}
	}
	a.ctx = requestContext{Context: caller, deadline: time.Now().Add(limit)}
	a.timeout = 0
	a.limit = limit
	return a
}

// release leaves a to a later request, unless a result may still arrive.
func (a *attempts) release() {
	a.ctx.release()
	if a.awaited == 0 {
		a.ctx = requestContext{}
		a.pool.released.Put(a)
	}
}

// expect returns the function that takes the result of a further attempt.
func (a *attempts) expect(l *link) func(rpc.Response, error) {
	a.awaited++
	if a.link != l {
		a.link = l
		a.deliver = func(answer rpc.Response, err error) {
			select {
			case a.results <- attemptResult{l, answer, err}:
			default: // who answers must not wait, and others have answered
			}
		}
	}
	return a.deliver
}

// recording shows the answer to a begin to the link's throttle before respond gets it.
func (l *link) recording(respond func(rpc.Response, error)) func(rpc.Response, error) {
	return func(answer rpc.Response, err error) {
		if err == nil {
			l.throttle.record(answer, time.Now())
		}
		respond(answer, err)
	}
}

// send sends r to l and waits for a response, possibly to an earlier attempt. If a duplicate of r is harmless, the
// wait has its own time-out. It also ends when l is unresponsive and another node is available.
func (a *attempts) send(l *link, r request) attemptResult {
	ctx := &a.ctx
	if h, ok := a.lateResult(); ok {
		return h
	}
	clear(a.head)
	message, head := r.messageFor(l, a.head)
	if !l.qiao() {
		answer, err := l.conn.Call(ctx, message, nil)
		return attemptResult{l, answer, err}
	}
	begins := kindOf(message) == kindBegin
	if begins {
		if refusal, ok := l.throttle.rejects(time.Now()); ok {
			return attemptResult{from: l, answer: refusal}
		}
	}
	if err := ctx.Err(); err != nil {
		return attemptResult{from: l, err: &rpc.Error{Op: "call", Type: message.TypeCode(), Err: err}}
	}
	wait := ctx.timeLeft()
	if a.timeout == 0 {
		a.timeout = r.keptFor + max((wait-r.keptFor)/attemptsPerTimeout, minAttemptTimeout)
	}
	if begins { // for rollBackLateBegin
		wait = a.limit
	}
	respond := a.expect(l)
	if begins {
		respond = l.recording(respond)
	}
	l.conn.Ask(message, head, wait, respond)
	h, err := a.await(l, r.repeatsAfterSilence(), r.key != "" || kindOf(message) != kindRegister)
	if err == nil {
		return h
	}
	if over := ended(ctx); over != nil {
		err = over
	}
	return attemptResult{from: l, err: &rpc.Error{Op: "call", Type: message.TypeCode(), Sent: true, Err: err}}
}

// lateResult returns a response to an abandoned attempt, if one has arrived.
func (a *attempts) lateResult() (h attemptResult, ok bool) {
	for len(a.results) > 0 {
		h = <-a.results
		a.awaited--
		if h.err == nil {
			return h, true
		}
	}
	return attemptResult{}, false
}

// errUnresponsive is why a request fails over while its first node may still execute it.
var errUnresponsive = fmt.Errorf("%w: the node has not even answered a heartbeat for %v", rpc.ErrTimeout, answerIdle)

// await waits for an answer of l, or of a node that was given up before, until ctx ends. For a repeatable request it
// gives up after the attempt's time-out, and for a movable one as soon as l is unresponsive and there is another node.
func (a *attempts) await(l *link, repeatable, movable bool) (attemptResult, error) {
	ctx := &a.ctx
	wait := ctx.timeLeft()
	timesOutFirst := repeatable && a.timeout < wait
	if timesOutFirst {
		wait = a.timeout
	}
	a.timer.Reset(wait)
	defer a.timer.Stop()
	done := ctx.callerDone() // ctx.Done is asked only when it is about to be closed
	var silent, changed <-chan struct{}
	if movable {
		silent = l.conn.Silent()
	}
	for {
		select {
		case h := <-a.results:
			a.awaited--
			if h.err == nil || h.from == l {
				return h, nil
			}
		case <-silent:
			ok, news := a.pool.hasAlternative(l)
			if ok {
				return attemptResult{}, errUnresponsive
			}
			silent, changed = nil, news
		case <-changed:
			silent, changed = l.conn.Silent(), nil
		case <-a.timer.C:
			if timesOutFirst {
				return attemptResult{}, fmt.Errorf("%w: %v", rpc.ErrTimeout, a.timeout)
			}
			done = ctx.Done()
		case <-done:
			if err := context.Cause(ctx); err != nil {
				return attemptResult{}, err
			}
			done = ctx.Done()
		}
	}
}
