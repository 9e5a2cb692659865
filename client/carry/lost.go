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

// ErrLostXID is the error of Policy.Join for a call in a checked transaction that has lost TX_XID on its way.
var ErrLostXID = errors.New("a call has " + KeyCall + ", but has lost " + xid.Key)

// lostXID reports whether the call names its transaction by KeyCall alone.
func (r *Received) lostXID() bool {
	// An older SDK replaces a forwarded XID in phase two, and leaves KeyCall.
	settling := slices.ContainsFunc(r.types, func(t string) bool { return strings.HasPrefix(t, settles) })
	return len(r.xids) == 0 && len(r.ownCalls()) > 0 && r.malformed == nil && !settling
}

// joinLost is Join for a call of which only calls has arrived.
func (p Policy) joinLost(ctx context.Context, calls []ext.Call) (context.Context, error) {
	if p.JoinWithoutXID {
		var restored Received
		for _, c := range calls {
			if c.BranchType == settlesType {
				restored.types = append(restored.types, settles+c.XID)
			} else {
				restored.xids, restored.types = append(restored.xids, c.XID), append(restored.types, c.BranchType)
			}
		}
		return p.Join(ctx, &restored)
	}
	for _, c := range calls {
		joined, ignored := c.XID == xid.FromContext(ctx), p.IgnoreMalformed && p.admit(c.XID) != nil
		if joined || ignored || c.BranchType == settlesType {
			continue
		}
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardLostXID, XID: c.XID, Cause: ErrLostXID.Error()})
		if c.Checked {
			return nil, fmt.Errorf("transaction %s: %w; %s", c.XID, ErrLostXID, ext.HazardLostXID.Remedy())
		}
	}
	return ctx, nil
}
