package client

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/qiao-tx/qiao/protocol"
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
	// timeout is that of one attempt, and limit that of the request, whatever its caller's deadline.
	timeout, limit time.Duration
	// inbox is nil until an attempt goes to a node of Qiao.
	inbox *inbox
}

// inbox receives the results of one request's attempts.
type inbox struct {
	results chan attemptResult
	// awaited counts the attempts whose results have not been taken.
	awaited int
	timer   *time.Timer
	// deliver takes the results of attempts on link.
	link    *link
	deliver func(rpc.Response, error)
}

// expect returns the function that takes the result of a further attempt.
func (in *inbox) expect(l *link) func(rpc.Response, error) {
	in.awaited++
	if in.link != l {
		in.link = l
		in.deliver = func(answer rpc.Response, err error) {
			select {
			case in.results <- attemptResult{l, answer, err}:
			default: // who answers must not wait, and others have answered
			}
		}
	}
	return in.deliver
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

func (p *pool) takeInbox() *inbox {
	if in, ok := p.inboxes.Get().(*inbox); ok {
		return in
	}
	return &inbox{results: make(chan attemptResult, lateAnswers), timer: time.NewTimer(math.MaxInt64)}
}

// recycle leaves the inbox to a later request, unless a result may still arrive in it.
func (a *attempts) recycle() {
	if a.inbox != nil && a.inbox.awaited == 0 {
		a.pool.inboxes.Put(a.inbox)
	}
	a.inbox = nil
}

// send sends r to l and waits for a response, possibly to an earlier attempt. If a duplicate of r is harmless, the
// wait has its own time-out. It also ends when l is unresponsive and another node is available.
func (a *attempts) send(ctx *requestContext, l *link, r request) attemptResult {
	if h, ok := a.lateResult(); ok {
		return h
	}
	message, head := r.messageFor(l)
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
	if a.inbox == nil {
		a.timeout = r.keptFor + max((wait-r.keptFor)/attemptsPerTimeout, minAttemptTimeout)
		a.inbox = a.pool.takeInbox()
	}
	if begins { // for rollBackLateBegin
		wait = a.limit
	}
	respond := a.inbox.expect(l)
	if begins {
		respond = l.recording(respond)
	}
	l.conn.Ask(message, head, wait, respond)
	h, err := a.await(ctx, l, r.repeatsAfterSilence(), r.key != "" || kindOf(message) != kindRegister)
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
	for a.inbox != nil && len(a.inbox.results) > 0 {
		h = <-a.inbox.results
		a.inbox.awaited--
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
func (a *attempts) await(ctx *requestContext, l *link, repeatable, movable bool) (attemptResult, error) {
	wait := ctx.timeLeft()
	timesOutFirst := repeatable && a.timeout < wait
	if timesOutFirst {
		wait = a.timeout
	}
	a.inbox.timer.Reset(wait)
	defer a.inbox.timer.Stop()
	done := ctx.callerDone() // ctx.Done is asked only when it is about to be closed
	var silent, changed <-chan struct{}
	if movable {
		silent = l.conn.Silent()
	}
	for {
		select {
		case h := <-a.inbox.results:
			a.inbox.awaited--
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
		case <-a.inbox.timer.C:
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
