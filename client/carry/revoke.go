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

// revokeWait bounds the requests of revoke, which delay the end of a reply.
const revokeWait = 5 * time.Second

// revoke tells the coordinator which parts of the handler's provisional receipt are void, because a proxy may drop the
// final receipt and turn a broken reply into a complete one. The reply ends only afterwards, so a caller that reads all
// of it cannot commit first.
func (in *Incoming) revoke(ctx context.Context, failed bool) {
	if errors.Is(ctx.Err(), context.Canceled) { // the caller has stopped reading, as it may, and that is what fails a handler
		return
	}
	revocations := in.scope.Revocations(failed)
	if len(revocations) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeWait)
	defer cancel()
	for _, r := range revocations {
		err := store(ctx, in.call.XID, ext.RevocationService, r.Claim())
		if failed && unheard(err) {
			cause := fmt.Sprintf("a handler has failed after its reply began, and the coordinator could not be told: %v", err)
			hazard.Report(ctx, ext.Hazard{Kind: ext.HazardOrphan, XID: in.call.XID, Cause: cause})
		}
	}
}

// store has the coordinator keep c among the branches of transaction x.
func store(ctx context.Context, x, service string, c ext.Claim) error {
	_, err := claim.FirstAs(ctx, claim.Request{XID: x, Service: service, ID: c.RequestKey}, c.Delivery)
	return err
}

// unheard reports whether an error of store means that a coordinator which takes claims may know nothing of this one.
func unheard(err error) bool {
	return err != nil && !errors.Is(err, claim.ErrDecided) && !errors.Is(err, errors.ErrUnsupported)
}
