package at

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// How a local transaction can end without a commit.
var (
	errRolledBack = errors.New("it was rolled back")
	errConnClosed = errors.New("its connection was closed")
)

// track makes the commit of the global transaction wait for a statement, if that writes. In autocommit mode the caller
// must end the returned operation. Otherwise it is nil: a local transaction is one operation, from its first write on.
func (c *conn) track(global string, writes bool) (op *inflight.Op, err error) {
	if !writes || global == locksOnly {
		return nil, nil
	}
	switch {
	case c.tx == nil:
		op, err = inflight.StartWrite(global, "a statement on "+protocol.HideCredentials(c.res.id))
	case !c.tx.alone && c.tx.op == nil:
		c.tx.op, err = inflight.StartWrite(global, "a local transaction on "+protocol.HideCredentials(c.res.id))
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", rm.ErrNotActive, global, err)
	}
	return op, nil
}
