package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/internal/tracing"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// errRequestTimeout ends a request that has waited for its configured time.
var errRequestTimeout = errors.New("no answer within the configured time")

const (
	// attemptsPerTimeout is how many attempts share the time-out of a retryable request.
	attemptsPerTimeout = 3
	// minAttemptTimeout keeps short time-outs from being divided, which would add load to a busy coordinator.
	minAttemptTimeout = time.Second
	// lateAnswers is how many responses to earlier attempts are buffered for one request.
	lateAnswers = 8
)

// request is a message for the coordinator, with what its routing and retries need.
type request struct {
	message protocol.Message
	// forQiao, if not nil, replaces message for Qiao's nodes.
	forQiao protocol.Message
	// xid is the transaction it is about; its node is preferred. May be empty.
	xid string
	// key, wait, shared and groups are as in ext.Register.
	key    string
	wait   ext.Millis
	shared int
	groups protocol.LockGroups
	// head is the extension of any request but a registration or a check of rows.
	head ext.Head
	// needs is what a node must support, or the request fails with errors.ErrUnsupported.
	needs ext.Capabilities
	// prefers is what the node of a begin should support, if any of the connected ones does.
	prefers ext.Capabilities
	// keptFor is how long the node may keep a reservation.
	keptFor time.Duration
}

// nodeOf returns the address of the node that has begun a transaction, or "".
func nodeOf(x string) (node string) {
	if x == "" { // Parse would allocate an error for each begin
		return ""
	}
	if address, _, err := xid.Parse(x); err == nil {
		node, _ = naming.FromSeata(address) // what is no address matches no node
	}
	return node
}

// choose returns the criteria for the link of the attempt after last.
func (r request) choose(last *link, v retryDecision) criteria {
	c := criteria{avoid: last, address: nodeOf(r.xid)}
	switch {
	case kindOf(r.message) == kindBegin:
		c.fits = func(l *link) bool { return !l.leaving }
		if r.prefers != 0 {
			c.prefer = func(l *link) bool { return l.can.Has(r.prefers) && !l.unresponsive() }
		}
	case r.needs != 0:
		c.prefer = func(l *link) bool { return l.can.Has(r.needs) }
	case v == retryPreferQiao:
		c.prefer = (*link).qiao
	case v == retryOnlyQiao:
		c.fits = (*link).qiao
	}
	return c
}

// messageFor returns the message and head map to send over l.
func (r request) messageFor(l *link) (protocol.Message, ext.Head) {
	if !l.qiao() {
		return r.message, nil
	}
	// These are on the hot path, so they are encoded only for a node that reads them.
	switch r.message.(type) {
	case *protocol.BranchRegister:
		r.head = ext.Register{RequestKey: r.key, Wait: r.wait, Shared: r.shared, Groups: r.groups}.Head()
	case *protocol.GlobalLockQuery:
		if r.head == nil {
			r.head = ext.CheckRows{Wait: r.wait}.Head()
		}
	}
	return cmp.Or(r.forQiao, r.message), r.head
}

// reply is the response to a request. inDoubt: an earlier or unanswered attempt may have been executed.
type reply struct {
	rpc.Response
	inDoubt bool
	// fromSeata: the node that answered has no extensions.
	fromSeata bool
}

// call sends r to a suitable node, and retries as retryState.next decides until ctx or timeout ends. op names the
// request in errors.
func (c *Client) call(ctx context.Context, timeout time.Duration, op string, r request) (answer reply, err error) {
	ctx, span := tracing.Start(ctx, "qiao "+op, r.xid)
	tracing.SetBusinessKey(span, ext.ParseBegin(r.head).BusinessKey)
	defer func() {
		if begun, ok := answer.Message.(*protocol.GlobalBeginResult); ok {
			tracing.SetXID(span, begun.XID)
		}
		if errors.Is(err, errors.ErrUnsupported) { // an answer, not a fault
			tracing.End(span, nil)
			return
		}
		tracing.End(span, cmp.Or(err, refusalIn(answer.Response)))
	}()
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errRequestTimeout)
	defer cancel()
	s := retryState{kind: kindOf(r.message), key: r.key != ""}
	all := attempts{pool: c.pool, limit: timeout}
	var last *link
	var cause error
	for v := retryAny; ; s.retries++ {
		l, err := c.pool.pick(ctx, r.choose(last, v))
		if err == nil && cause != nil {
			err = ended(ctx) // nil if it has not
		}
		if err != nil {
			if cause != nil {
				err = fmt.Errorf("%w; before that: %w", err, cause)
			}
			return reply{inDoubt: s.inDoubt}, &protocol.Unavailable{Op: op, SafeToRetry: !s.inDoubt, Cause: err}
		}
		if !l.can.Has(r.needs) {
			return reply{}, errors.ErrUnsupported
		}
		h, earlier := all.send(ctx, l, r), s.inDoubt
		s.outcome, s.qiao = outcomeOf(h.answer, h.err), h.from.qiao()
		s.inDoubt = s.inDoubt || s.outcome.leavesDoubt()
		s.several = s.kind == kindBegin && s.outcome != answered && c.pool.several()
		if cause == nil && ctx.Err() != nil && errors.Is(h.err, ctx.Err()) && context.Cause(ctx) != errRequestTimeout && !l.unresponsive() {
			if late := all.late; s.kind == kindBegin && late != nil {
				c.spawn(func() { c.rollBackLateBegin(late, timeout) })
			}
			return reply{inDoubt: s.inDoubt}, &protocol.Unavailable{Op: op, SafeToRetry: !s.inDoubt, Cause: abandoned{h.cause(), ended(ctx)}}
		}
		switch v = s.next(); v {
		case returnResponse:
			return reply{h.answer, earlier, !s.qiao}, nil
		case reject:
			return reply{Response: h.answer, inDoubt: earlier}, fmt.Errorf("%s: the request cannot be sent: %w", op, h.cause())
		case giveUp:
			return reply{Response: h.answer, inDoubt: s.inDoubt}, &protocol.Unavailable{Op: op, SafeToRetry: !s.inDoubt, Cause: h.cause()}
		}
		if cause == nil || ctx.Err() == nil { // else what went wrong before tells more
			cause = h.cause()
		}
		last = l
		switch {
		case s.outcome == leaving:
			c.pool.markLeaving(h.from)
		case !errors.Is(h.err, rpc.ErrClosed): // else taking a link is wait enough
			sleep(ctx, max(delay(s.retries)/2, busyDelay(h.answer, s.retries)))
		}
	}
}

// busyDelay is the back-off for an overloaded node. It grows with each refusal, and has jitter so that clients do not
// retry in step.
func busyDelay(answer rpc.Response, refusals int) time.Duration {
	millis := ext.ParseFailure(answer.Head).Busy.N
	if millis <= 0 || millis > math.MaxUint16 {
		return 0
	}
	least := time.Duration(millis) * time.Millisecond << min(refusals, 5)
	return least + rand.N(least)
}

// refusalIn is the reason why the coordinator refused a request, or nil.
func refusalIn(answer rpc.Response) error {
	if result, ok := protocol.ResultOf(answer.Message); ok && result.Code != protocol.ResultSuccess {
		return fmt.Errorf("%s (%s)", result.Message, result.Exception)
	}
	return nil
}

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
	late           chan attemptResult
}

// send sends r to l and waits for a response, possibly to an earlier attempt. If a duplicate of r is harmless, the
// wait has its own time-out. It also ends when l is unresponsive and another node is available.
func (a *attempts) send(ctx context.Context, l *link, r request) attemptResult {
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
	until, _ := ctx.Deadline() // Client.call has set one
	if a.late == nil {
		a.timeout = r.keptFor + max((time.Until(until)-r.keptFor)/attemptsPerTimeout, minAttemptTimeout)
		a.late = make(chan attemptResult, lateAnswers)
	}
	wait := time.Until(until)
	if begins { // for rollBackLateBegin
		wait = a.limit
	}
	late := a.late
	l.conn.Ask(message, head, wait, func(answer rpc.Response, err error) {
		if begins && err == nil {
			l.throttle.record(answer, time.Now())
		}
		select {
		case late <- attemptResult{l, answer, err}:
		default: // who answers must not wait, and others have answered
		}
	})
	var overdue <-chan time.Time
	if r.repeatsAfterSilence() && a.timeout < time.Until(until) { // a later timer might still be seen before ctx ends
		timer := time.NewTimer(a.timeout)
		defer timer.Stop()
		overdue = timer.C
	}
	h, err := a.await(ctx, overdue, l, r.key != "" || kindOf(message) != kindRegister)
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
	for {
		select {
		case h = <-a.late:
			if h.err == nil {
				return h, true
			}
		default:
			return attemptResult{}, false
		}
	}
}

// errUnresponsive is why a request fails over while its first node may still execute it.
var errUnresponsive = fmt.Errorf("%w: the node has not even answered a heartbeat for %v", rpc.ErrTimeout, answerIdle)

// await waits for an answer of l, or of a node that was given up before, until ctx ends or the attempt is overdue. A
// movable request may go to another node: then await gives up as soon as l is unresponsive and there is another one.
func (a *attempts) await(ctx context.Context, overdue <-chan time.Time, l *link, movable bool) (attemptResult, error) {
	var silent, changed <-chan struct{}
	if movable {
		silent = l.conn.Silent()
	}
	for {
		select {
		case h := <-a.late:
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
		case <-overdue:
			return attemptResult{}, fmt.Errorf("%w: %v", rpc.ErrTimeout, a.timeout)
		case <-ctx.Done():
			return attemptResult{}, context.Cause(ctx)
		}
	}
}

// expect returns an answer as the type that belongs to the request.
func expect[A protocol.Message](m protocol.Message, op string, refused error) (A, error) {
	a, ok := m.(A)
	if !ok {
		return a, fmt.Errorf("%w: %w", refused, unexpectedResponse(m, op))
	}
	return a, nil
}
