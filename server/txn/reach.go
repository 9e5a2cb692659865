package txn

import (
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// Reach says which of the processes that serve a resource may carry out a phase-two request.
type Reach uint8

const (
	// SameApplication is for those of the application that registered the branch.
	SameApplication Reach = iota
	AnyApplication
	// GoFirst is for those that use Qiao's SDK, of any application. If there is none, a Java service may try: the undo
	// record makes it fail unless it would restore the rows exactly.
	GoFirst
	// GoOnly is GoFirst without that attempt. Java might misapply the record of an older SDK, and report success.
	GoOnly
)

func reachOf(s *storage.State, b *storage.Branch) Reach {
	switch m, _ := modeOf(b.Type); {
	case !m.anyApplication:
		return SameApplication
	case !byGoSDK(b) || Commits(s): // a commit only deletes the record
		return AnyApplication
	case ext.Guarded(b.ApplicationData):
		return GoFirst
	}
	return GoOnly
}
