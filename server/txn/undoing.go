package txn

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// decidedAs returns the effect for the decision that gives an undecided transaction the status to.
func decidedAs(s *storage.State, to protocol.GlobalStatus) Decided {
	if !Undoes(to) {
		return Decided{Status: to}
	}
	r := ext.Receipt{Transaction: s.Global.ID}
	index := make(map[uint64]int) // the position of each scope in r.Scopes
	for i := range s.Branches {
		mark, ok := ext.ParseMark(requestKeyOf(&s.Branches[i]))
		if !ok {
			continue
		}
		if _, seen := index[mark.Scope]; !seen {
			index[mark.Scope] = len(r.Scopes)
			r.Scopes = append(r.Scopes, ext.Work{Scope: mark.Scope})
		}
		r.Scopes[index[mark.Scope]].Branches++
	}
	return Decided{Status: to, Undoing: ext.UndoingOf(r)}
}

// Undoes reports whether s means that a transaction is rolling back, or has rolled back completely.
func Undoes(s protocol.GlobalStatus) bool {
	return RollingBack(s) || s == protocol.StatusRollbacked || s == protocol.StatusTimeoutRollbacked
}
