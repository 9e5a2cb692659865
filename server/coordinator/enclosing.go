package coordinator

import (
	"context"

	"github.com/qiao-tx/qiao/storage"
)

// maxNesting limits the search for enclosing transactions, because a client could create an endless chain.
const maxNesting = 8

// isBlockedBy reports whether the transaction inner was begun inside outer, directly or indirectly. In that case outer
// is suspended, and cannot be decided before inner ends. If the store fails, isBlockedBy returns false, so that the
// client waits as it would for any other lock holder.
func (c *Coordinator) isBlockedBy(ctx context.Context, outer, inner string) bool {
	for range maxNesting {
		if inner == "" {
			return false
		}
		s, err := c.currentState(ctx, inner)
		if err != nil {
			return false
		}
		inner = s.Global.Labels.Get(storage.LabelInside)
		if inner == outer {
			return true
		}
	}
	return false
}
