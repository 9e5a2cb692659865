// Package txlabel passes extra information about a transaction from package tm and the saga engines to the client: the
// business key, the cause of a rollback, and the receipt (the list of work that the initiator knows of). The values
// travel in the context, so they reach the client even through an application's wrapper around a Coordinator.
package txlabel

import (
	"context"

	"github.com/qiao-tx/qiao/protocol"
)

// Label identifies a text value that is sent with a request to the coordinator. It also serves as the context key for
// that value.
type Label int

const (
	// Key is the application's name for a transaction, such as an order number. It is sent with a begin.
	Key Label = iota
	// Cause is the reason for a rollback.
	Cause
	// FailedCall is an ext.FailedCall. It is sent with a rollback.
	FailedCall
)

var limits = [...]int{Key: protocol.MaxBusinessKey, Cause: protocol.MaxCause, FailedCall: protocol.MaxCause}

// With returns a context in which the label has the value text, truncated to the label's size limit. An empty text
// hides a value inherited from ctx.
func (l Label) With(ctx context.Context, text string) context.Context {
	if text == l.From(ctx) {
		return ctx
	}
	return context.WithValue(ctx, l, protocol.Truncate(text, limits[l]))
}

// From returns the label's value in ctx, or "" if it has none.
func (l Label) From(ctx context.Context) string {
	text, _ := ctx.Value(l).(string)
	return text
}
