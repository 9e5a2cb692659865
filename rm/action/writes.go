package action

import (
	"context"
	"strings"

	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// A data source refuses the writes that an action makes without a fence (see sqlctx.Action). Phase two is subject to that
// rule only if phase one was. Otherwise the try may have written, and its confirm or cancel must be able to finish.

// checkedWritesSuffix ends the application data of a branch whose phase one was subject to the rule. The member is beside
// the action context, where other readers ignore it.
const checkedWritesSuffix = `,"qiao::checkedWrites":true}`

// encodeChecked is like Encode, and adds checkedWritesSuffix.
func encodeChecked(env Environment, arg any) (string, error) {
	data, err := Encode(env, arg)
	if err != nil {
		return "", err
	}
	return strings.TrimSuffix(data, "}") + checkedWritesSuffix, nil
}

// checkPhaseTwoWrites returns the context for phase two of b, whose application data is c.
func checkPhaseTwoWrites(ctx context.Context, b rm.Branch, c ext.CancelOnly, tryFailed bool) context.Context {
	if !strings.HasSuffix(c.Data, checkedWritesSuffix) {
		return ctx
	}
	return sqlctx.WithAction(ctx, &sqlctx.Action{XID: b.XID, TryFailed: tryFailed, TryRefused: c.Refused})
}

// TriedWithoutFence reports, in phase two, whether a Go action without a fence may have done the branch's phase one. That
// happens if a deployment gives the action a fence while the branch is open. The fence then has no record of the try.
func TriedWithoutFence(ctx context.Context) bool {
	b, _ := BranchFrom(ctx)
	if !strings.Contains(b.ApplicationData, `"`+keyFenced+`":false`) { // spares a fenced branch the decoding
		return false
	}
	if a := sqlctx.ActionOf(ctx); a != nil && a.TryFailed {
		return false
	}
	c, _ := Parse(b.ApplicationData) // Obey has decoded the data already.
	entries, _ := c.Entries()
	return writtenByQiao(entries) && string(entries[keyFenced]) == "false"
}
