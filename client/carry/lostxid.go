package carry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file handles a call whose header TX_XID was lost on the way. Some proxies,
// such as nginx, drop headers that have an underscore. The called service would then
// work outside of the global transaction, and nobody would notice. Qiao's own header
// KeyCall has no underscore and repeats the XID, so it reveals the loss.
//
// A "settling" call is made by a confirm, a cancel or a compensation. It works on
// behalf of a transaction without joining it, and so has no TX_XID to lose.

// ErrLostXID means that a call arrived with KeyCall but without TX_XID, probably because a proxy dropped that
// header. Policy.Join returns it.
var ErrLostXID = errors.New("a call has " + KeyCall + ", but has lost " + xid.Key)

// lostXID reports whether the call has a KeyCall, but no XID header. A KeyCall that
// a Java service has merely forwarded does not count.
func (r *Received) lostXID() bool {
	if len(r.xids) > 0 || r.malformed != nil {
		return false
	}
	// A settling call has a KeyCall, and no XID to lose.
	settling := slices.ContainsFunc(r.branchTypes, func(t string) bool { return strings.HasPrefix(t, settlesPrefix) })
	return !settling && len(r.ownCalls()) > 0
}

// joinLost implements Join for a call that has lost its XID header. calls are its
// values of KeyCall. With JoinWithoutXID, it rebuilds the lost headers from them.
// Otherwise it reports the loss to operators as a hazard, and refuses the call.
func (p Policy) joinLost(ctx context.Context, calls []ext.Call) (context.Context, error) {
	if p.JoinWithoutXID {
		var restored Received
		for _, c := range calls {
			if c.BranchType == settlesType {
				restored.branchTypes = append(restored.branchTypes, settlesPrefix+c.XID)
			} else {
				restored.xids = append(restored.xids, c.XID)
				restored.branchTypes = append(restored.branchTypes, c.BranchType)
			}
		}
		return p.Join(ctx, &restored)
	}

	for _, c := range calls {
		alreadyJoined := c.XID == xid.Active(ctx)
		ignored := p.IgnoreMalformed && p.admit(c.XID) != nil
		if alreadyJoined || ignored || c.BranchType == settlesType {
			continue
		}
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardLostXID, XID: c.XID, Cause: ErrLostXID.Error()})
		return nil, fmt.Errorf("transaction %s: %w; %s", c.XID, ErrLostXID, ext.HazardLostXID.Remedy())
	}
	return ctx, nil
}
