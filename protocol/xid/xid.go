// Package xid stores the ID of a global transaction, its XID, in a context. The rest of the SDK reads the XID from the
// context to find out which transaction a statement or call belongs to.
//
//   - [FromContext] returns the XID, or "" outside of a global transaction.
//   - [NewContext] joins a transaction whose XID came from elsewhere. It does not check that the transaction exists.
//     With an empty XID, it leaves the current transaction.
//   - [Key] is the name of the header in which an XID travels between services.
//
// For example, add the XID to your log, so that you can look the transaction up in the console:
//
//	slog.InfoContext(ctx, "order placed", "xid", xid.FromContext(ctx))
//
// To pass a transaction to another service, prefer client/http, client/grpc or client/carry to copying the XID
// yourself. Those packages also pass on the branch type.
package xid

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/internal/connwait"
)

// MaxLen is the longest XID in bytes. XA's gtrid sets the limit.
const MaxLen = 64

// Keys under which an XID and its branch type travel in headers, metadata and
// attachments. They are Seata's; readers must accept any letter case.
const (
	Key           = "TX_XID"
	KeyBranchType = "TX_BRANCH_TYPE"
)

// Branch types that a call carries under KeyBranchType. What is written under one of
// the last three is taken back by the application's own functions.
const (
	TypeAT             = "AT"
	TypeTCC            = "TCC"
	TypeSaga           = "SAGA"
	TypeSagaAnnotation = "SAGA_ANNOTATION"
)

// ErrMalformed reports a string that is no XID of the form host:port:id.
var ErrMalformed = errors.New("malformed XID")

// New builds the XID of transaction id, begun by the coordinator at address
// (host:port).
func New(address string, id int64) string {
	var buffer [MaxLen]byte
	return string(strconv.AppendInt(append(append(buffer[:0], address...), ':'), id, 10))
}

// Parse splits an XID at its last colon into the coordinator's address and the
// transaction id. The error wraps ErrMalformed.
func Parse(x string) (address string, id int64, err error) {
	if len(x) > MaxLen {
		return "", 0, fmt.Errorf("%w: %d bytes, at most %d are allowed", ErrMalformed, len(x), MaxLen)
	}
	i := strings.LastIndexByte(x, ':')
	if i <= 0 || strings.IndexByte(x[:i], ':') < 0 {
		return "", 0, fmt.Errorf("%w %q: want host:port:id", ErrMalformed, x)
	}
	if id = ID(x); id == 0 {
		return "", 0, fmt.Errorf("%w %q: the id after the last colon is no positive number", ErrMalformed, x)
	}
	return x[:i], id, nil
}

// ID returns the transaction id after the last colon of an XID, or 0 if there is none. Unlike [Parse], it does not
// validate the rest.
func ID(x string) (id int64) {
	n, unit, i := uint64(0), uint64(1), len(x)-1
	for ; i >= 0 && x[i] != ':'; i-- {
		digit := x[i] - '0'
		if digit > 9 || len(x)-i > len("9223372036854775807") { // 19 digits fit
			return 0
		}
		n += uint64(digit) * unit
		unit *= 10
	}
	if i < 0 || n > math.MaxInt64 {
		return 0
	}
	return int64(n)
}

// ContextKey is for frameworks that copy a context's transaction into a context of their own; programs use NewContext and
// FromContext. It is a plain string because a *gin.Context finds no other keys that were set in it. It is not Key, under
// which programs store values of their own, and those would hide the transaction.
const ContextKey = "github.com/qiao-tx/qiao/protocol/xid"

// carried is what a context holds under ContextKey: a branch type belongs to its transaction. settles is the transaction of Settling.
type carried struct{ xid, branchType, settles string }

func with(ctx context.Context, c carried) context.Context {
	return context.WithValue(connwait.Observe(ctx, c.xid), ContextKey, c) //lint:ignore SA1029 the key is the path of this package
}

func from(ctx context.Context) carried {
	c, _ := ctx.Value(ContextKey).(carried)
	return c
}

// NewContext returns a context that carries the global transaction x. An empty
// x hides a transaction that ctx carries: work done with the result is outside
// of it.
func NewContext(ctx context.Context, x string) context.Context {
	return with(ctx, carried{xid: x})
}

// FromContext returns the XID that ctx carries, or "" outside a global
// transaction.
func FromContext(ctx context.Context) string { return from(ctx).xid }

// WithBranchType returns a context for the same global transaction whose work
// belongs to a branch of that type, named as Seata names it, as in Java's
// RootContext: what a TCC try writes is taken back by its cancel, so AT must not
// undo it as well. It returns ctx outside a transaction.
func WithBranchType(ctx context.Context, branchType string) context.Context {
	x := FromContext(ctx)
	if x == "" {
		return ctx
	}
	return with(ctx, carried{xid: x, branchType: branchType})
}

// Settling returns a context outside any global transaction, for work that is still done on behalf of x: a confirm,
// cancel or compensation, or the writes that these will undo. Checks of global row locks must treat the locks of x as
// the work's own: see [Owner].
func Settling(ctx context.Context, x string) context.Context { return with(ctx, carried{settles: x}) }

// Owner returns the transaction that the work of ctx belongs to: the one that ctx carries, or that of Settling.
func Owner(ctx context.Context) string {
	c := from(ctx)
	return cmp.Or(c.xid, c.settles)
}

// BranchType returns the type that WithBranchType gave the work of ctx, or "AT",
// which is Seata's default, or "" outside a global transaction.
func BranchType(ctx context.Context) string {
	c := from(ctx)
	if c.xid != "" && c.branchType == "" {
		return TypeAT
	}
	return c.branchType
}
