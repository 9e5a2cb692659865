package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/client/internal/claim"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// claim asks the coordinator whether delivery is the first delivery of the message r
// in its transaction. A message broker may deliver a message several times, and
// delivery is a unique name of one such delivery. Only the first delivery may run.
// It implements claim.Func.
//
// The request has the form of Seata's lock query, with Qiao's headers added. The
// response is "lockable" for the first delivery.
func (b branches) claim(ctx context.Context, r claim.Request, delivery string) (bool, error) {
	const op = "claim request"
	_, result, err := b.queryConfirmed(ctx, op, request{
		message: &protocol.GlobalLockQuery{XID: r.XID, Type: protocol.TypeAT, ResourceID: r.Service},
		xid:     r.XID, idempotencyKey: r.ID, needs: ext.CanClaim, head: ext.Claim{Delivery: delivery, RequestKey: r.ID}.Head(),
	})
	if errors.Is(err, errors.ErrUnsupported) {
		return false, fmt.Errorf("%s: %w: the coordinator is Java's: use a Qiao server", op, errors.ErrUnsupported)
	}
	if errors.Is(err, rm.ErrNotActive) {
		return false, fmt.Errorf("%w: %w", claim.ErrDecided, err)
	}
	if err != nil {
		return false, err
	}
	return result.Lockable, nil
}
