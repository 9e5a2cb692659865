package carry

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/client/internal/claim"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file lets a handler take back work that it has already reported to its caller.
//
// A reply carries a receipt: a list of the branches that the handler has registered,
// which the commit verifies. If the handler streams its reply, the headers leave
// early, with a provisional receipt. Suppose that the handler fails after that. Its
// caller may have seen only a success, and would commit. So the handler sends a
// revocation directly to the coordinator, which then no longer accepts the
// provisional receipt. If that fails, the handler reports a hazard, a warning to
// operators that the transaction may not be atomic.

// revokeTimeout is the timeout for sending revocations, which delay the end of a reply. It also applies to other events
// that can prevent a commit.
const revokeTimeout = 5 * time.Second

// revoke sends the coordinator revocations, which cancel the parts of the handler's provisional receipt that are no
// longer valid. failed says whether the handler has failed.
//
// The final receipt in the trailers is not enough, because a proxy may drop trailers, and may make a broken reply look
// complete. The reply ends only after revoke has returned, so a caller that reads the whole reply cannot commit before
// the revocations are stored.
func (in *Incoming) revoke(ctx context.Context, failed bool) {
	if errors.Is(ctx.Err(), context.Canceled) {
		// The caller has stopped reading, which it is allowed to do. A failure of the handler is then only a
		// consequence of that.
		return
	}
	revocations := in.scope.Revocations(failed)
	if len(revocations) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeTimeout)
	defer cancel()
	for _, r := range revocations {
		err := storeClaim(ctx, in.call.XID, ext.RevocationService, r.Claim())
		if failed && mayBeLost(err) {
			cause := fmt.Sprintf("a handler has failed after its reply began, and the coordinator could not be told: %v", err)
			hazard.Report(ctx, ext.Hazard{Kind: ext.HazardOrphan, XID: in.call.XID, Cause: cause})
		}
	}
}

// storeClaim saves c at the coordinator as a claim of transaction x. A claim is a
// small record with a unique key, which the coordinator stores in order with the
// transaction's branches and its commit. Revocations and events about calls are both
// stored as claims.
func storeClaim(ctx context.Context, x, service string, c ext.Claim) error {
	_, err := claim.FirstAs(ctx, claim.Request{XID: x, Service: service, ID: c.RequestKey}, c.Delivery)
	return err
}

// mayBeLost reports whether err, an error of storeClaim, means that the claim may have been lost. It is false if the
// transaction is already decided, or if the coordinator does not support claims.
func mayBeLost(err error) bool {
	return err != nil && !errors.Is(err, claim.ErrDecided) && !errors.Is(err, errors.ErrUnsupported)
}
