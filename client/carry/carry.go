// Package carry propagates a global transaction with a call, for any RPC framework.
//
// Most programs need only [Policy], which selects the transactions that a service joins, and pass it to the package
// of their framework, such as client/http or client/grpc. The rest is for adding a framework.
//
// A call carries two plain strings, under Seata's keys: TX_XID, the transaction,
// and TX_BRANCH_TYPE, which is TCC for a call made inside a try and AT otherwise.
// A package of a framework does this and no more:
//
//   - Calling: take the [Pairs] of the call's context. Without any the call is sent
//     as it is, less what the framework forwards unasked. Otherwise delete what the message has under any key for which
//     [IsKey] holds, in any letter case, so that nothing forwarded competes, then
//     write the pairs; [Replace] does the deleting for headers. Everything else in the message stays.
//   - Called: give every key and every value of the message to [Received.Add], then
//     call the handler with the context that [Policy.Join] returns. On an error do
//     not call the handler: answer that the request is invalid (HTTP 400, gRPC
//     INVALID_ARGUMENT), with the error's text.
//
// The context that the handler gets is the call's own, so nothing is to be restored afterwards, whichever goroutine
// serves the next call. A stream's context is checked once, before its first message, and holds until it ends. See
// docs/propagation.md.
package carry

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// legacyKey is read as well: dubbo-go's own filter and seata-go write it.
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

// Call is what a call carries.
type Call struct {
	// XID is the global transaction.
	XID string
	// BranchType is the type of branch that the caller's work belongs to.
	BranchType string
}

// From returns what a call made with ctx carries; ok is false outside a global
// transaction.
func From(ctx context.Context) (c Call, ok bool) {
	c = Call{XID: xid.FromContext(ctx), BranchType: xid.BranchType(ctx)}
	return c, c.XID != ""
}

// settles comes before the XID in the branch type of a call that is in no transaction, but made by a confirm, a cancel or a
// compensation. The callee may then change rows that the transaction has locked: its rollback would otherwise wait for
// its own locks. Whoever does not know this ignores a branch type without an XID.
const settles = "SETTLES "

// Pairs are the keys and values that a call made with ctx carries, nil if it carries none.
func Pairs(ctx context.Context) [][2]string {
	if c, ok := From(ctx); ok {
		return [][2]string{{xid.Key, c.XID}, {xid.KeyBranchType, c.BranchType}}
	}
	if x := xid.Owner(ctx); x != "" {
		return [][2]string{{xid.KeyBranchType, settles + x}}
	}
	return nil
}

// Replace removes from the headers of an outgoing call what would compete with the [Pairs] of ctx, and returns the pairs
// to add. An XID that a confirm, a cancel or a compensation has set by hand stays: the coordinator's request has no
// headers that could have been forwarded by mistake.
func Replace(ctx context.Context, header map[string][]string) [][2]string {
	pairs := Pairs(ctx)
	if pairs == nil {
		return nil
	}
	_, phaseTwo := phasetwo.FromContext(ctx)
	byHand := phaseTwo && xid.FromContext(ctx) == "" && slices.ContainsFunc(slices.Collect(maps.Keys(header)), isXIDKey)
	maps.DeleteFunc(header, func(key string, values []string) bool {
		return IsKey(key) && (!byHand || len(values) == 1 && strings.HasPrefix(values[0], settles))
	})
	if byHand {
		return nil
	}
	return pairs
}

// IsKey reports whether a value under key, in any letter case, belongs to what a call carries.
func IsKey(key string) bool { return isXIDKey(key) || strings.EqualFold(key, xid.KeyBranchType) }

func isXIDKey(key string) bool {
	return strings.EqualFold(key, xid.Key) || strings.EqualFold(key, legacyKey)
}

// Policy selects the received transactions that a service joins. The zero value joins those of every coordinator, and
// refuses a call that cannot join. An XID is trusted: admit only callers who may take part in transactions.
type Policy struct {
	// Coordinators are the addresses, host:port, as the coordinators advertise
	// them, whose transactions may be joined. Those of others are foreign. Empty
	// means any.
	Coordinators []string
	// IgnoreMalformed handles a call whose XID is malformed, ambiguous or foreign outside of any transaction.
	// Otherwise it is refused, because the caller believes that its work is part of one.
	IgnoreMalformed bool
}

// Received collects the headers of one incoming call. The zero value is ready to use.
type Received struct {
	xids      []string
	types     []string
	malformed error // the first value that is no string, or too long
}

// Add notes a key, in any letter case, and its value; keys that are not the
// transaction's are ignored. Dubbo's attachments may be of any type: a string or
// several of them, []string or []any, are taken, anything else is malformed.
// Values that a proxy joined with commas count as several.
func (r *Received) Add(key string, value any) {
	if !IsKey(key) {
		return
	}
	switch value := value.(type) {
	case nil:
	case string:
		r.add(key, value)
	case []string:
		for _, one := range value {
			r.add(key, one)
		}
	case []any:
		for _, one := range value {
			if _, nested := one.([]any); nested {
				r.reject(key, one)
				continue
			}
			r.Add(key, one)
		}
	default:
		r.reject(key, value)
	}
}

// maxValue caps a value under one key, in bytes: some XIDs that a proxy joined.
const maxValue = 1024

func (r *Received) add(key, value string) {
	if len(value) > maxValue {
		r.refuse(key, fmt.Sprintf("a value of %d bytes", len(value)))
		return
	}
	for one := range strings.SplitSeq(value, ",") {
		one = strings.TrimSpace(one)
		if isXIDKey(key) {
			r.xids = append(r.xids, one)
		} else {
			r.types = append(r.types, one)
		}
	}
}

func (r *Received) reject(key string, value any) {
	r.refuse(key, fmt.Sprintf("a value of type %T", value))
}

func (r *Received) refuse(key, what string) {
	if r.malformed == nil {
		r.malformed = fmt.Errorf("%s: %w: %s; send one string", strings.ToUpper(key), ErrMalformed, what)
	}
}

// Join returns the context for a call's handler: in the transaction that was
// received, or in none if none was. An error means that the call must be refused;
// it wraps ErrMalformed, ErrAmbiguous or ErrForeign, and names key, value and
// remedy.
func (p Policy) Join(ctx context.Context, r *Received) (context.Context, error) {
	c, err := r.call()
	if err == nil && c.XID != "" {
		err = p.admit(c.XID)
	}
	switch {
	case err == nil && c.XID == "":
		for _, one := range r.types {
			if x, ok := strings.CutPrefix(one, settles); ok && check(x) == nil && p.admit(x) == nil {
				return xid.Settling(ctx, x), nil
			}
		}
		return ctx, nil
	case err == nil:
		return xid.WithBranchType(xid.NewContext(ctx, c.XID), c.BranchType), nil
	case p.IgnoreMalformed:
		return xid.NewContext(ctx, ""), nil
	}
	return nil, err
}

// call returns the one transaction that was received, if any. The same XID twice,
// as two interceptors or a gateway may send it, is one transaction.
func (r *Received) call() (Call, error) {
	if r.malformed != nil {
		return Call{}, r.malformed
	}
	if len(r.xids) == 0 {
		return Call{}, nil
	}
	x := r.xids[0]
	for _, other := range r.xids {
		if err := check(other); err != nil {
			return Call{}, fmt.Errorf("%s: %w; send the XID as the transaction's begin returned it", xid.Key, err)
		}
		if other != x {
			return Call{}, fmt.Errorf("%s: %w: %s and %s; send one", xid.Key, ErrAmbiguous, x, other)
		}
	}
	for _, other := range r.types {
		if other != r.types[0] {
			return Call{}, fmt.Errorf("%s: %w: branch types %.40q and %.40q; send one", xid.KeyBranchType, ErrAmbiguous, r.types[0], other)
		}
	}
	c := Call{XID: x, BranchType: xid.TypeAT}
	if len(r.types) > 0 { // Java's filters take notice of TCC only
		switch r.types[0] {
		case xid.TypeTCC, xid.TypeSaga, xid.TypeSagaAnnotation:
			c.BranchType = r.types[0]
		}
	}
	return c, nil
}

// check reports what is no XID, or none that every framework can carry on: headers
// take printable ASCII only.
func check(x string) error {
	if _, _, err := xid.Parse(x); err != nil {
		return err
	}
	if strings.ContainsFunc(x, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return fmt.Errorf("%w %q: want printable ASCII without spaces", ErrMalformed, x)
	}
	return nil
}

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
