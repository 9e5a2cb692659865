package carry

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Java services and services without the middleware do not report their queries to the coordinator. So in a
// transaction with repeatable reads, each reply must confirm the level.

// hasNote reports whether a note follows the receipt in the reply's headers.
func hasNote(headers []map[string][]string, note string) bool {
	for text := range receiptValues(headers) {
		if text == note {
			return true
		}
	}
	return false
}

// refuseUnconfirmed prevents the commit because a service has not confirmed the level, and returns the reason. It returns
// nil if the call needs no confirmation. The work of a TCC try or a saga step is outside of AT.
func refuseUnconfirmed(ctx context.Context, name string) error {
	scope := inflight.ScopeOf(ctx)
	if !scope.Repeatable() || xid.ActiveType(ctx) != xid.TypeAT || sqlctx.AllowsDirty(ctx) {
		return nil
	}
	err := fmt.Errorf("%s: %w: the called service has not confirmed them, as only a current Go service with Qiao's middleware does; "+
		"if nothing depends on its reads, call it with a context of datasource.AllowDirty", name, protocol.ErrCannotValidate)
	scope.Fail(err)
	return err
}
