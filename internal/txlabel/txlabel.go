// Package txlabel carries a transaction's business key, its receipt and the cause of its rollback from tm and the saga engines to
// the client. They travel in the context, so they also pass through an application's own wrapper of a Coordinator.
package txlabel

import (
	"context"

	"github.com/qiao-tx/qiao/protocol"
)

// Label is a text that accompanies a request to the coordinator.
type Label int

const (
	// Key is the business key of a begin.
	Key Label = iota
	// Cause is the reason for a rollback.
	Cause
)

var limits = [...]int{Key: protocol.MaxBusinessKey, Cause: protocol.MaxCause}

// With returns a context in which the label is text, truncated to its limit. An empty text hides an inherited one.
func (l Label) With(ctx context.Context, text string) context.Context {
	if text == l.From(ctx) {
		return ctx
	}
	return context.WithValue(ctx, l, protocol.Truncate(text, limits[l]))
}

// From returns the label's text, or "".
func (l Label) From(ctx context.Context) string {
	text, _ := ctx.Value(l).(string)
	return text
}
