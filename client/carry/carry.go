// Package carry passes a global transaction from a caller to the called service, for any RPC framework. Packages such
// as client/http and client/grpc are built on it.
//
// Most programs need only [Policy], which selects the transactions that a service joins. Pass it to the package of your
// framework. The zero value joins the transactions of every coordinator:
//
//	server := grpc.NewServer(qiaogrpc.ServerOptions(carry.Policy{})...)
//
// The rest of this package is for adding a framework, with [Send] in the caller and [Policy.Serve] in the called
// service.
//
// # Headers
//
// A call carries three plain strings. The first two have the same keys as in Seata:
//
//   - TX_XID is the transaction's ID.
//   - TX_BRANCH_TYPE is TCC for a call that is made inside a TCC try, and otherwise AT.
//   - [KeyCall] asks for a receipt: a list of the work that the called service has done. The commit compares the
//     receipts with the transaction's branches, which reveals the work of a repeated or failed call.
//
// # Adding a framework
//
// In the caller:
//
//   - Begin with [Send].
//   - If the request's headers are not a map, delete those for which [IsKey] is true, so that no forwarded header
//     competes with the new ones.
//   - Write the pairs from [Outgoing.Replace] to the request.
//   - For a unary call, use [Running] if it may write, and send it through [Outgoing.Transmit].
//   - Pass the call's outcome to [Outgoing.Done].
//
// In the called service:
//
//   - Pass every key and value of the request to [Received.Add], and call [Policy.Serve].
//   - If Serve fails, do not call the handler. Reply that the request is invalid (HTTP 400, gRPC INVALID_ARGUMENT),
//     with the error's text.
//   - If the framework reports when a caller gives up, call [Incoming.Watch].
//   - Run the handler through [Incoming.Run], with the context from Serve.
//
// For messages that have no reply, [Pairs], [Replace] and [Policy.Join] do the same without receipts. Do not serve a call
// with Join alone: its caller could not notice a repetition, and refuses a reply that nothing accounts for.
//
// Each call gets its own context, so there is nothing to restore afterwards, whichever goroutine serves the next call.
// A stream's context is checked once, before the first message, and holds until the stream ends. See
// docs/propagation.md.
package carry

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// These are Qiao's own headers. Their names have no underscore, so they pass through proxies that drop Seata's headers.
const (
	// KeyCall is the request header that asks for a receipt. It also repeats the XID.
	KeyCall = "Qiao-Call"
	// KeyReceipt holds the receipt, in the headers or trailers of a reply.
	KeyReceipt = "Qiao-Receipt"
)

// legacyKey is another key for the XID. It is accepted in requests, because dubbo-go's own filter and seata-go write
// it.
const legacyKey = "SEATA_XID"

// Errors of Policy.Join. Retrying the same call never helps.
var (
	// ErrMalformed means that the received value is not an XID, or not a string.
	ErrMalformed = xid.ErrMalformed
	// ErrAmbiguous means that the call names more than one transaction.
	ErrAmbiguous = errors.New("more than one transaction")
	// ErrForeign means that Policy does not allow the transaction's coordinator.
	ErrForeign = errors.New("a transaction of a foreign coordinator")
)

// Call holds the transaction information that is sent with a call.
type Call struct {
	// XID identifies the global transaction.
	XID string
	// BranchType is the type of branch that the caller's work belongs to.
	BranchType string
}

// From returns the transaction information to send with a call that is made with ctx. ok is false outside of a global
// transaction.
func From(ctx context.Context) (c Call, ok bool) {
	c = Call{XID: xid.Active(ctx), BranchType: xid.ActiveType(ctx)}
	return c, c.XID != ""
}

// settlesPrefix is a prefix in the branch type header, as in "SETTLES <XID>". It marks a call that is made by a
// confirm, a cancel or a compensation. Such a call is not part of the transaction, but works on its behalf (see
// xid.Settling). The called service may change rows that the transaction has locked, because the rollback would
// otherwise wait for its own locks.
//
// Services that do not know the prefix are not affected, because they ignore a branch type that comes without an XID
// header.
const settlesPrefix = settlesType + " "

// settlesType is the branch type in KeyCall for a call that is made by a confirm, a cancel or a compensation.
const settlesType = "SETTLES"

// withinPrefix is a prefix in the branch type header. It marks a call from a Run that has begun its own transaction (see
// xid.Within): "AT <XID>" in a saga's step, and "AT <XID> <type>" in a try. Services that do not know the prefix treat
// the type as AT.
const withinPrefix = xid.TypeAT + " "

// Pairs returns the header keys and values that pass the transaction of ctx to another service, or nil if there is
// nothing to pass. The pairs do not ask for a receipt. For calls that have a reply, use [Send].
func Pairs(ctx context.Context) [][2]string {
	handOn(ctx)
	return pairsOf(ctx)
}

// handOn records that the transaction is passed to a service that returns no receipt.
func handOn(ctx context.Context) {
	inflight.ScopeOf(ctx).HandOn()
	_ = refuseUnconfirmed(ctx, "a message without a reply") // The commit returns the error.
}

// pairsOf is like Pairs, but does not record that the transaction was passed to a
// service whose outcome is not tracked.
func pairsOf(ctx context.Context) [][2]string {
	if c, ok := From(ctx); ok {
		if e := xid.Enclosing(ctx); e.IsTry() {
			c.BranchType = withinPrefix + e.XID + " " + e.BranchType
		} else if e.XID != "" {
			c.BranchType = withinPrefix + e.XID
		}
		return [][2]string{{xid.Key, c.XID}, {xid.KeyBranchType, c.BranchType}}
	}
	if x := xid.Owner(ctx); x != "" {
		return [][2]string{{xid.KeyBranchType, settlesPrefix + x}}
	}
	return nil
}

// Replace prepares the headers of an outgoing message. It deletes existing transaction headers, which would conflict
// with the [Pairs] of ctx, and returns the pairs for the caller to add.
//
// There is one exception. If a confirm, a cancel or a compensation has set an XID header by hand, that header stays,
// and Replace returns nil. The header must be intentional there, because a phase-two request from the coordinator has
// no headers that could have been forwarded by mistake.
func Replace(ctx context.Context, header map[string][]string) [][2]string {
	handOn(ctx)
	return replace(ctx, header)
}

// replace is like Replace, but does not record that the transaction was passed to a
// service whose outcome is not tracked.
func replace(ctx context.Context, header map[string][]string) [][2]string {
	pairs := pairsOf(ctx)
	if pairs == nil {
		return nil
	}
	settling := phasetwo.In(ctx) && xid.FromContext(ctx) == ""
	xidSetByHand := settling && slices.ContainsFunc(slices.Collect(maps.Keys(header)), isXIDKey)
	if xidSetByHand {
		// Keep the application's headers, and delete only the headers that a filter has added.
		maps.DeleteFunc(header, func(key string, values []string) bool {
			hasSettlesPrefix := len(values) == 1 && strings.HasPrefix(values[0], settlesPrefix)
			return isCallKey(key) || (IsKey(key) && hasSettlesPrefix)
		})
		return nil
	}
	maps.DeleteFunc(header, func(key string, _ []string) bool { return IsKey(key) })
	return pairs
}

// IsKey reports whether key, in any letter case, is one of the request headers that carry a transaction.
func IsKey(key string) bool {
	return isXIDKey(key) || strings.EqualFold(key, xid.KeyBranchType) || isCallKey(key)
}

func isCallKey(key string) bool { return strings.EqualFold(key, KeyCall) }

func isXIDKey(key string) bool {
	return strings.EqualFold(key, xid.Key) || strings.EqualFold(key, legacyKey)
}

// Policy selects the received transactions that a service joins. The zero value joins the transactions of every
// coordinator, and refuses a call that cannot join its transaction.
//
// A received XID is trusted, so admit only callers that are allowed to take part in transactions.
type Policy struct {
	// Coordinators lists the coordinators whose transactions may be joined, each as the host:port that it advertises.
	// The transactions of all other coordinators are foreign. An empty list allows any coordinator.
	Coordinators []string
	// IgnoreMalformed runs the handler outside of any transaction if the call's XID is malformed, ambiguous or foreign.
	// By default such a call is refused, because the caller believes that the work belongs to its transaction.
	IgnoreMalformed bool
	// JoinWithoutXID joins the transaction named in [KeyCall] if a proxy has dropped
	// TX_XID. Set it only if every gateway removes KeyCall from untrusted requests.
	// By default, a call that has lost TX_XID is refused, and reported to operators as a hazard.
	JoinWithoutXID bool
}

// Received collects the headers of one incoming call. The zero value is ready to use.
type Received struct {
	xids        []string       // the values of the XID headers
	branchTypes []string       // the values of the branch type header
	calls       []receivedCall // the valid values of KeyCall
	sender      sender         // the name of the calling application, for Dubbo
	malformed   error          // the error for the first value that is too long or not a string
}

// Headers collects the transaction information from all headers of an incoming call.
func Headers(header map[string][]string) *Received {
	r := new(Received)
	for key, values := range header {
		if IsKey(key) || isSenderKey(key) { // Filter first, because passing a value to Add allocates.
			r.Add(key, values)
		}
	}
	return r
}

// Add records one header of the call. The key may be in any letter case, and keys that are unrelated to the transaction
// are ignored.
//
// The value has type any because Dubbo's attachments may have any type. Add accepts a string, a []string, or a []any of
// strings, and treats other types as malformed. Values that a proxy has joined with commas count as separate values.
func (r *Received) Add(key string, value any) {
	r.sender.add(key, value)
	if !IsKey(key) {
		return
	}
	switch value := value.(type) {
	case nil:
	case string:
		r.addValue(key, value)
	case []string:
		for _, element := range value {
			r.addValue(key, element)
		}
	case []any:
		for _, element := range value {
			if _, nested := element.([]any); nested {
				r.rejectType(key, element)
				continue
			}
			r.Add(key, element)
		}
	default:
		r.rejectType(key, value)
	}
}

// maxValueLength limits the length of one header value, in bytes. It leaves room for several XIDs that a proxy has joined.
const maxValueLength = 1024

// addValue records a string value of a header for which IsKey is true. It splits the value at commas.
func (r *Received) addValue(key, value string) {
	if len(value) > maxValueLength {
		r.markMalformed(key, fmt.Sprintf("a value of %d bytes", len(value)))
		return
	}
	for part := range strings.SplitSeq(value, ",") {
		part = strings.TrimSpace(part)
		switch {
		case isXIDKey(key):
			r.xids = append(r.xids, part)
		case isCallKey(key):
			if c := ext.ParseCall(part); validateXID(c.XID) == nil {
				r.calls = append(r.calls, receivedCall{c, part})
			}
		default:
			r.branchTypes = append(r.branchTypes, part)
		}
	}
}

// callOf returns the value of KeyCall that belongs to transaction x. Values for other transactions are ignored, because
// a service that does not know the header may have forwarded them.
func (r *Received) callOf(x string) (_ receivedCall, found bool) {
	for _, c := range r.calls {
		if c.XID == x {
			return c, true
		}
	}
	return receivedCall{Call: ext.Call{XID: x}}, false
}

// rejectType records that a header's value has an unsupported type.
func (r *Received) rejectType(key string, value any) {
	r.markMalformed(key, fmt.Sprintf("a value of type %T", value))
}

// markMalformed records the first malformed value, which makes Join fail. A malformed KeyCall is ignored.
func (r *Received) markMalformed(key, description string) {
	if r.malformed == nil && !isCallKey(key) {
		r.malformed = fmt.Errorf("%s: %w: %s; send one string", strings.ToUpper(key), ErrMalformed, description)
	}
}

// Join returns the context for a call's handler. The context carries the received transaction, if there is one.
//
// If Join returns an error, the call must be refused. The error wraps ErrMalformed, ErrAmbiguous, ErrForeign or
// ErrLostXID, and its text names the key, the value and a remedy.
func (p Policy) Join(ctx context.Context, r *Received) (context.Context, error) {
	joined, err := p.join(ctx, r)
	if err != nil || len(r.calls) == 0 {
		return joined, err
	}
	if call, _ := r.callOf(xid.Owner(joined)); call.FencedTry {
		return xid.WithFencedTry(joined), nil
	}
	return joined, nil
}

func (p Policy) join(ctx context.Context, r *Received) (context.Context, error) {
	if r.lostXID() {
		return p.joinLost(ctx, r.ownCalls())
	}
	c, err := r.transaction()
	if err != nil {
		return p.refuseOrIgnore(ctx, err)
	}
	if c.XID == "" {
		return p.joinSettling(ctx, r.branchTypes), nil
	}
	if err := p.admit(c.XID); err != nil {
		return p.refuseOrIgnore(ctx, err)
	}
	joined := xid.WithBranchType(xid.NewContext(ctx, c.XID), c.BranchType)
	return xid.Within(joined, p.after(withinPrefix, r.branchTypes)), nil
}

// refuseOrIgnore implements Join for a call that cannot join its transaction because of err.
func (p Policy) refuseOrIgnore(ctx context.Context, err error) (context.Context, error) {
	if p.IgnoreMalformed {
		return xid.NewContext(ctx, ""), nil
	}
	return nil, err
}

// joinSettling implements Join for a call without an XID header. If a branch type names a transaction after
// settlesPrefix, and the policy allows that transaction, the returned context works on its behalf.
func (p Policy) joinSettling(ctx context.Context, branchTypes []string) context.Context {
	if owner := p.after(settlesPrefix, branchTypes).XID; owner != "" {
		return xid.Settling(ctx, owner)
	}
	return ctx
}

// after returns the first valid and allowed XID that follows prefix in a branch type, or the zero value. Its type is that
// of a saga, unless the type of a try follows it.
func (p Policy) after(prefix string, branchTypes []string) (e xid.Enclosure) {
	for _, branchType := range branchTypes {
		rest, ok := strings.CutPrefix(branchType, prefix)
		e.XID, e.BranchType, _ = strings.Cut(rest, " ")
		if ok && validateXID(e.XID) == nil && p.admit(e.XID) == nil {
			if !e.IsTry() {
				e.BranchType = xid.TypeSaga
			}
			return e
		}
	}
	return xid.Enclosure{}
}

// transaction validates the received headers, and returns their transaction, or a zero Call if there is none. Duplicates of
// the same XID are accepted, because two interceptors or a gateway may each send it.
func (r *Received) transaction() (Call, error) {
	if r.malformed != nil {
		return Call{}, r.malformed
	}
	if len(r.xids) == 0 {
		return Call{}, nil
	}
	x := r.xids[0]
	for _, other := range r.xids {
		if err := validateXID(other); err != nil {
			return Call{}, fmt.Errorf("%s: %w; send the XID as the transaction's begin returned it", xid.Key, err)
		}
		if other != x {
			return Call{}, fmt.Errorf("%s: %w: %s and %s; send one", xid.Key, ErrAmbiguous, x, other)
		}
	}
	for _, other := range r.branchTypes {
		if other != r.branchTypes[0] {
			return Call{}, fmt.Errorf("%s: %w: branch types %.40q and %.40q; send one", xid.KeyBranchType, ErrAmbiguous, r.branchTypes[0], other)
		}
	}
	c := Call{XID: x, BranchType: xid.TypeAT}
	if len(r.branchTypes) > 0 { // Java's filters only distinguish TCC from other types.
		switch r.branchTypes[0] {
		case xid.TypeTCC, xid.TypeSaga, xid.TypeSagaAnnotation:
			c.BranchType = r.branchTypes[0]
		}
	}
	return c, nil
}

// validateXID returns an error unless x is a valid XID that every framework can pass on. Headers allow only printable ASCII.
func validateXID(x string) error {
	if _, _, err := xid.Parse(x); err != nil {
		return err
	}
	if strings.ContainsFunc(x, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return fmt.Errorf("%w %q: want printable ASCII without spaces", ErrMalformed, x)
	}
	return nil
}

// admit returns an error that wraps ErrForeign if the policy does not allow the coordinator of transaction x.
func (p Policy) admit(x string) error {
	if len(p.Coordinators) == 0 {
		return nil
	}
	address, _, err := xid.Parse(x)
	if err != nil {
		return err
	}
	if !slices.Contains(p.Coordinators, address) {
		return fmt.Errorf("%s %s: %w: %s is none of %s; call a service of that coordinator, or allow it here",
			xid.Key, x, ErrForeign, address, strings.Join(p.Coordinators, ", "))
	}
	return nil
}
