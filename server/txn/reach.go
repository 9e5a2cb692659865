package txn

import (
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// Reach says which of the processes that serve a resource may carry out a phase-two request.
type Reach uint8

const (
	// SameApplication allows only processes of the application that registered the branch. AnyApplication allows every
	// process that serves the resource.
	SameApplication Reach = iota
	AnyApplication
	// GoFirst prefers processes that use Qiao's SDK, of any application. If none is connected, a Java service may try
	// the rollback. That is safe, because the undo record is written so that Java fails unless it would restore the
	// rows exactly.
	GoFirst
	// GoOnly allows only processes that use Qiao's SDK. It is used for the undo records that older SDKs have stored,
	// which Java might apply incorrectly and still report success.
	GoOnly
)

// reachOf returns the processes that may carry out the phase-two request for b.
func reachOf(s *storage.State, b *storage.Branch) Reach {
	m, _ := modeOf(b.Type)
	switch {
	case !m.anyApplication:
		return SameApplication
	case !byGoSDK(b) || Commits(s): // A commit only deletes the undo record.
		return AnyApplication
	case ext.Guarded(b.ApplicationData): // The SDK has written the undo record so that Java's attempt is safe.
		return GoFirst
	}
	return GoOnly
}
