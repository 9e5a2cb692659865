package carry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file is the caller's side of a call in a global transaction. An RPC filter
// (middleware) calls Send before the request, and Outgoing.Done after the reply.
//
// Suppose that an order service calls a stock service. The reply carries a receipt,
// which lists the branches that the stock service has registered for this call. The
// order service collects the receipts of its successful calls in its scope, the
// record of one run of a handler or of the transaction's function. At the commit,
// the coordinator compares them with the registered branches. A branch from a failed
// or repeated call is in no receipt, and so is noticed.
//
// A Java service sends no receipt. A successful call to it is recorded as unverified,
// which means that its work is accepted without a list. participation.go decides
// which calls may count in that way.

var errCalleeFailed = errors.New("the service failed after it had begun its reply")

type requireKey struct{}

// RequireReceipt returns a context in which every call in a transaction must return a receipt, or fail with
// [ErrNoReceipt]. By default, a call needs no receipt if it only reads, or if a Java service could have served it. So
// RequireReceipt is useful for calls to Go services whose coordinator also has Java clients.
func RequireReceipt(ctx context.Context) context.Context {
	return context.WithValue(ctx, requireKey{}, true)
}

// filterKey is the context key of the innermost *Outgoing or *Incoming. It lets a filter detect that an outer filter
// has already seen the same call. Only the outermost filter handles the receipt.
type filterKey struct{}

// Outgoing represents a call that this service makes. It provides the call's transaction headers, and takes the receipt
// from the reply. The receipt lists the called service's work, which the commit later compares with the transaction's
// branches. [Send] creates an Outgoing. Its methods may be called concurrently.
type Outgoing struct {
	context    func() context.Context // context returns the context in which the call is made.
	name       string                 // name identifies the called method in errors.
	callHeader string                 // the value of KeyCall
	began      time.Time
	// call tracks the call in its scope. It is nil outside of a transaction, and if an outer filter handles the same
	// call.
	call *inflight.Call

	mu sync.Mutex
	// target is set by SetTarget.
	target string
	// receiptRequired is true if the reply must have a receipt. See RequireReceipt.
	receiptRequired bool
	// readOnly is true if the call only reads. See MayBeCached.
	readOnly bool
	// answered is true once Done or Pending has been called.
	answered bool
	// excused is true if the call counts without a receipt, because it cannot have one or has passed checkParticipation.
	excused bool
	// cachedReply is true if the reply has the receipt of another transaction, which suggests that it comes from a
	// cache.
	cachedReply bool
	// repeatable is true if the reply has confirmed that the service has repeatable reads.
	repeatable bool
	// receipt is the latest valid receipt of the reply, or nil.
	receipt *ext.Receipt
	// hiddenError came with receipt. It describes an exception that a Java handler threw although its reply reports
	// success.
	hiddenError ext.HiddenError
}

// Send begins a call, which must be made with the returned context. name identifies the called method in errors.
// header holds the request's headers so far, and may be nil.
func Send(ctx context.Context, name string, header map[string][]string) (context.Context, *Outgoing) {
	o := &Outgoing{context: func() context.Context { return ctx }, name: name, receiptRequired: ctx.Value(requireKey{}) != nil, readOnly: isStandardRead(name)}
	// Outside of a transaction, there is no receipt to collect. But a confirm, a
	// cancel or a compensation still names the transaction for which it works.
	if xid.FromContext(ctx) == "" {
		o.callHeader = ext.Call{XID: xid.Owner(ctx), BranchType: settlesType, FencedTry: xid.InFencedTry(ctx)}.String()
		return ctx, o
	}
	if outer, ok := ctx.Value(filterKey{}).(*Outgoing); ok && outer.matchInner(o, header) {
		o.callHeader = outer.callHeader
		return ctx, o
	}
	checkpoint(ctx) // If necessary, tell the coordinator that the branches of Java services from now on belong to a new call.
	o.began = time.Now()
	o.call = inflight.NewCall(ctx)
	o.call.Describe(name, "")
	o.call.FencedTry = xid.InFencedTry(ctx)
	o.callHeader = o.call.Header()
	return context.WithValue(ctx, filterKey{}, o), o
}

// matchInner reports whether inner is the same call as o, seen by an inner filter.
// That is so if o has no reply yet, and inner has the same transaction and either
// the same name or o's header. If so, and inner requires a receipt, o requires a
// receipt too.
func (o *Outgoing) matchInner(inner *Outgoing, header map[string][]string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.answered || o.call.XID != xid.Active(inner.context()) {
		return false
	}
	isOwnValue := func(value string) bool { return ext.WithoutCallTimeout(value) == o.callHeader }
	if o.name != inner.name && !slices.ContainsFunc(header[KeyCall], isOwnValue) {
		return false
	}
	if inner.receiptRequired {
		o.receiptRequired = true
	}
	return true
}

// Replace is like the function [Replace], but its pairs also ask for a receipt. header may be nil.
func (o *Outgoing) Replace(header map[string][]string) [][2]string {
	pairs := replace(o.context(), header)
	if pairs == nil {
		return nil
	}
	if key := idempotencyKey(header); key != "" && o.call != nil && !o.isReadOnly() {
		o.call.Describe(o.name, key)
	}
	return append(pairs, [2]string{KeyCall, o.callHeader})
}

func idempotencyKey(header map[string][]string) string {
	for key, values := range header {
		if strings.EqualFold(key, "Idempotency-Key") || strings.EqualFold(key, "X-Idempotency-Key") {
			return strings.Join(values, ",")
		}
	}
	return ""
}

// Done records the call's outcome, and returns the error for the application. That is normally err. If err is nil but
// the reply cannot be accepted, for example because its receipt is missing, Done returns a new error.
//
// headers are the reply's headers, followed by its trailers. Done removes the receipt from them, so that the
// application does not forward it. After a success without a receipt, Done may ask the coordinator whether the call
// took part in the transaction, and return [ErrNoReceipt].
//
// For a streamed reply, call Done when the reply begins, and again when it ends or breaks.
func (o *Outgoing) Done(err error, headers ...map[string][]string) error {
	return o.recordReply(err, true /* receiptDue */, headers)
}

// NotRun records that the call has failed before its handler could run, for example because no connection was made. Call
// it instead of Done. No work is then blamed on this call, so the transaction can commit after a retry.
func (o *Outgoing) NotRun() {
	if o.call == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.answered = true
	o.call.Withdraw()
	o.call.StartedNoAction()
	o.noteOutcome(true /* failed */)
}

// SetTarget names the called service's address, unless the call's name includes it. The address tells services with the
// same method apart, and the console shows it if the call fails. Call SetTarget before Done.
func (o *Outgoing) SetTarget(address string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.target = address
}

// noteOutcome lets the scope remember its last failed call. The caller holds o.mu.
func (o *Outgoing) noteOutcome(failed bool) {
	scope := inflight.ScopeOf(o.context())
	if failed {
		scope.NoteFailedCall(o.name, o.target, time.Since(o.began))
	} else {
		scope.NoteSuccessfulCall(o.name)
	}
}

// Pending is like Done, for a reply that has begun successfully but whose receipt may come only in the trailers. A
// missing receipt causes neither an error nor a warning.
func (o *Outgoing) Pending(header map[string][]string) {
	_ = o.recordReply(nil, false /* receiptDue */, []map[string][]string{header})
}

// MayBeCached declares that the call only reads, so a cache may serve it. Call it before Replace. The reply then needs
// no receipt. If it has the receipt of another transaction, it came from a cache, and even [RequireReceipt] accepts it.
func (o *Outgoing) MayBeCached() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.readOnly = true
}

// MayOutlast declares that the called service may keep working after the last Done, as with a stream or a one-way call.
// Branches that cannot be traced to a call, such as those of Java services, may then be this call's work. So they are
// not blamed on another call that fails.
func (o *Outgoing) MayOutlast() {
	if o.call != nil {
		o.call.MayOutlast()
	}
}

// ExpectNoReceipt declares that the framework cannot deliver the reply's headers, as with a one-way call. Call it
// before Done. A success then counts without a receipt. [RequireReceipt] still applies.
func (o *Outgoing) ExpectNoReceipt() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.excused = true
}

func (o *Outgoing) isReadOnly() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.readOnly
}

// recordReply implements Done and Pending. receiptDue is true if the receipt should have arrived by now.
func (o *Outgoing) recordReply(err error, receiptDue bool, headers []map[string][]string) error {
	if o.call == nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	ctx := o.context()
	if o.call.Repeatable && hasNote(headers, ext.RepeatableNote(xid.ID(o.call.XID))) {
		o.repeatable = true
	}
	if hasNote(headers, ext.NoWorkNote(xid.ID(o.call.XID))) {
		o.call.LeftNoWork()
	}
	if o.call.Retry && hasNote(headers, ext.LookupNote(xid.ID(o.call.XID))) {
		o.call.NoteLookup()
	}
	for text := range receiptValues(headers) {
		inflight.ScopeOf(ctx).NoteFailedWork(ext.ParseFailedWorkNote(text, xid.ID(o.call.XID)))
	}
	if xid.Enclosing(ctx).IsTry() && (o.readOnly || deniesActions(o.call.XID, headers)) {
		o.call.StartedNoAction()
	}
	receipt, hidden, kind := takeReceipt(o.call.XID, headers)
	if kind == receiptRevoked && err == nil { // The reply began as a success, but the handler failed later.
		err = fmt.Errorf("%s: %w", o.name, errCalleeFailed)
	}
	o.answered = true
	if receipt != nil {
		o.receipt = receipt
		o.hiddenError = hidden
		o.rememberRoute(*receipt)
	}
	if kind == receiptForeign {
		o.cachedReply = true
	}

	_, isAnswer := err.(inflight.Answer)
	serviceHasReplied := receipt != nil || isAnswer || (err != nil && inflight.AcceptsErrors(ctx)) || (err == nil && receiptDue)
	if o.call.Repeatable && serviceHasReplied && !o.repeatable {
		err = cmp.Or(err, refuseUnconfirmed(ctx, o.name))
	}

	// The work of a failed call is kept only if the reply has a receipt, and the
	// application accepts errors (see tm.AcceptErrors).
	failed := err != nil && (receipt == nil || !inflight.AcceptsErrors(ctx))
	switch {
	case failed:
		o.fail(ctx, receipt)
	case o.receipt != nil:
		o.call.AcceptWith(*o.receipt, o.unacceptedError(ctx))
	case o.cachedReply && o.readOnly:
		o.call.Unverified()
	default:
		if receiptDue {
			err = o.checkMissingReceipt(ctx)
		}
		o.settleWithoutReceipt(ctx, err)
	}
	o.noteOutcome(err != nil)
	return err
}

// deniesActions reports whether a reply shows that its call has started no action in transaction x: it has a note that says
// so, or a receipt that lists nothing.
func deniesActions(x string, headers []map[string][]string) bool {
	return hasNote(headers, ext.NoActionsNote(xid.ID(x))) || hasNote(headers, ext.Receipt{Transaction: xid.ID(x)}.String())
}

// unacceptedError returns the reply's hidden error, unless the application accepts
// the errors of this call. A call that a proxy has relayed has no name, so the
// proxy's caller adds the name. The caller holds o.mu.
func (o *Outgoing) unacceptedError(ctx context.Context) ext.HiddenError {
	if o.hiddenError.Exception == "" || inflight.AcceptsErrors(ctx) {
		return ext.HiddenError{}
	}
	return ext.HiddenError{Exception: o.hiddenError.Exception, Call: cmp.Or(o.hiddenError.Call, o.name)}
}

// rememberRoute records that the call's route has given receipt r. The caller holds o.mu.
func (o *Outgoing) rememberRoute(r ext.Receipt) {
	history := hasGivenReceipt
	if r.HasWork() {
		history = hasWritten
	}
	routeOf(o.name, o.target).remember(history)
}

// checkMissingReceipt returns an error that wraps ErrNoReceipt if the call must not count without a receipt. The caller
// holds o.mu.
func (o *Outgoing) checkMissingReceipt(ctx context.Context) error {
	if o.receiptRequired {
		return fmt.Errorf("%s: %w", o.name, ErrNoReceipt)
	}
	// The end of a retry looks for cached replies itself, with an error that invites another attempt.
	if o.excused || (o.cachedReply && o.call.Retry) {
		return nil
	}
	joins := o.call.BranchType == ""
	scope := inflight.ScopeOf(ctx)
	if checksAreOff := scope.UsesReceipts() && !scope.Checked(); !checksAreOff {
		needed := neededEvidence(routeOf(o.name, o.target).history(), o.readOnly, joins)
		if err := checkParticipation(ctx, o.call.Call, needed); err != nil {
			return fmt.Errorf("%s: %w", o.name, err)
		}
	}
	o.excused = true
	if joins && !o.cachedReply { // The reply may be Java's, but it may also come from a handler without the middleware.
		o.call.NoteNoReceipt(ctx, o.name)
		callfault.NoReceipt(ctx, o.name)
		o.call.SetProbe(func() bool { return mayHaveBranch(ctx, o.call.Call) })
	}
	return nil
}

// settleWithoutReceipt records a reply that reports a success but has no receipt. refusal is the result of
// checkMissingReceipt. The caller holds o.mu.
func (o *Outgoing) settleWithoutReceipt(ctx context.Context, refusal error) {
	switch {
	case refusal != nil:
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardMissingReceipt, XID: o.call.XID, Cause: refusal.Error(), Call: o.name})
		inflight.ScopeOf(ctx).Fail(refusal)
		o.call.Withdraw() // The call counts as failed.
	case o.cachedReply:
		o.call.Replayed() // The call may write, but its reply seems to come from a cache.
	default:
		o.call.Unverified()
	}
}

// fail records that the call has failed, so that its work is left out of this
// service's receipt. receipt is the reply's receipt, or nil. Go services mark their
// branches with the call that they serve, but Java services do not. So without a
// complete receipt, fail calls Lose instead of Withdraw, which also records that the
// call may have left unmarked branches.
func (o *Outgoing) fail(ctx context.Context, receipt *ext.Receipt) {
	if o.receipt != nil {
		inflight.ScopeOf(ctx).NoteFailedWork(o.receipt.Scopes)
	}
	switch {
	case receipt != nil && len(receipt.Unverified) == 0:
		o.call.Withdraw()
	case inflight.AcceptsErrors(ctx) && ctx.Err() == nil:
		// Without a receipt, an error of the service, which the application accepts, cannot be distinguished from a
		// lost reply. So do not blame unmarked branches on this call.
		o.call.Excuse()
	default:
		o.call.Lose()
	}
}

// receiptKind classifies the value of KeyReceipt in a reply.
type receiptKind uint8

const (
	// receiptAbsent means that the reply has no receipt.
	receiptAbsent receiptKind = iota
	// receiptForeign means that the receipt belongs to another transaction.
	receiptForeign
	// receiptValid means that the receipt belongs to the call's transaction.
	receiptValid
	// receiptRevoked means that the value is failedReceipt.
	receiptRevoked
)

// takeReceipt removes all receipts from headers. It returns the last receipt that belongs to transaction x, and the
// hidden error that follows that receipt.
func takeReceipt(x string, headers []map[string][]string) (receipt *ext.Receipt, hidden ext.HiddenError, kind receiptKind) {
	for text := range receiptValues(headers) {
		r, ok := ext.ParseReceipt(text)
		switch {
		case ok && r.Transaction == xid.ID(x):
			receipt = &r
			hidden = ext.HiddenError{}
			kind = receiptValid
		case text == failedReceipt(x):
			receipt = nil
			kind = receiptRevoked
		case ok && kind == receiptAbsent:
			kind = receiptForeign
		case !ok && hidden.Exception == "":
			hidden, _ = ext.ParseHiddenError(text, xid.ID(x))
		}
	}
	for _, header := range headers {
		maps.DeleteFunc(header, func(key string, _ []string) bool { return isReceiptKey(key) })
	}
	return receipt, hidden, kind
}

// isReceiptKey reports whether a reply's header holds a receipt. Triple sends its trailers to a plain HTTP client as
// headers with a prefix.
func isReceiptKey(key string) bool {
	return strings.EqualFold(key, KeyReceipt) || strings.EqualFold(key, "Trailer-"+KeyReceipt)
}

// receiptValues yields the comma-separated values of KeyReceipt.
func receiptValues(headers []map[string][]string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, header := range headers {
			for key, values := range header {
				if !isReceiptKey(key) {
					continue
				}
				for text := range strings.SplitSeq(strings.Join(values, ","), ",") {
					if !yield(strings.TrimSpace(text)) {
						return
					}
				}
			}
		}
	}
}

// failedReceipt returns the value of KeyReceipt that says that the handler has
// failed. It cancels a provisional receipt, which was sent in the reply's headers
// while the handler was still running. Aborting the reply would not be enough,
// because frameworks recover from an abort.
func failedReceipt(x string) string { return fmt.Sprint(xid.ID(x), " failed") }
