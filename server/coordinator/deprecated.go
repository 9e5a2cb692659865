package coordinator

import (
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/advice"
	"github.com/qiao-tx/qiao/storage"
)

// Advice lists the actions that an operator can take on a transaction.
//
// Deprecated: Use advice.Advice.
type Advice = advice.Advice

// Advise lists the actions that can succeed.
//
// Deprecated: Use advice.Advise.
func Advise(s *storage.State, now int64, connected func(*storage.Branch) bool, report ext.Report) Advice {
	return advice.Advise(s, now, connected, report)
}

// Argument returns the argument that is passed to a branch's phase two.
//
// Deprecated: Use advice.Argument.
func Argument(b *storage.Branch) string { return advice.Argument(b) }
