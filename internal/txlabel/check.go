package txlabel

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// Check carries Qiao's extension fields of a request from package tm
// to the client, and the result back. It travels in the request's context.
//
// The embedded ext.Commit has the fields to send, above all the receipt: the list of
// work that the initiator knows of, which the coordinator compares with the
// registered branches. The client fills in Answered and Verdict from the response.
// Verdict holds the result of that comparison.
type Check struct {
	ext.Commit
	// KeepAliveUntil, if it is set on a begin, makes the client send keep-alives for
	// the transaction, by which the coordinator notices if this process dies. The
	// channel is closed when the transaction needs no more keep-alives.
	KeepAliveUntil <-chan struct{}
	// RetryOf and Inside are sent with a begin. RetryOf is the XID of the transaction that the new transaction retries,
	// and Inside is the XID of a suspended outer transaction. See ext.Begin.
	RetryOf, Inside string
	// NoActions is sent with a begin, and RefusesActions is true if the coordinator honours it. See ext.Begin.
	NoActions, RefusesActions bool
	// CallKey is sent with a begin if its Key is set.
	CallKey CallKey
	// Answered is true if the coordinator has responded to the request itself. It is false if the outcome is unknown,
	// or known only from a status query.
	Answered bool
	// InDoubt is true if an earlier copy of a commit request may have been carried out.
	InDoubt bool
	// Undoing is from the response to a commit, a rollback or a status query.
	Undoing ext.Undoing
	ext.Verdict
}

// CallKey holds the call key of a begin request, and the coordinator's answer to it. See ext.Begin.
type CallKey struct {
	Key     string
	Attempt int64
	Keep    time.Duration
	// Holder is the response. If its KeyHolder is set, no transaction has begun.
	Holder ext.Begun
}

type checkKey struct{}

// With returns a context that carries c, to be used for the request.
func (c *Check) With(ctx context.Context) context.Context {
	return context.WithValue(ctx, checkKey{}, c)
}

// CheckOf returns the Check in a request's context, or an empty Check if there is none.
func CheckOf(ctx context.Context) *Check {
	if c, ok := ctx.Value(checkKey{}).(*Check); ok {
		return c
	}
	return new(Check)
}
