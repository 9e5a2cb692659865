package txn

import (
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// Restored converts an unfinished transaction from a backup into the state that the restored store should hold. at is
// the time of the backup.
//
// It is unknown what happened to the transaction after the backup. It may have been decided, completed, or ended by an
// operator. So the restored transaction waits for an operator, as if its retries had been stopped, and keeps its row
// locks.
func Restored(s storage.State, at time.Time) storage.State {
	g := &s.Global
	situation := "waited for an operator"
	remedy := "an operator may have ended it since; end it in the same way"
	switch phaseOf(&s) {
	case undecided:
		g.Labels = withParticipants(&s).With(storage.LabelRestored, at.UTC().Format(time.RFC3339))
		situation = "was not decided"
		remedy = "it may have been committed or rolled back since. Resuming it rolls back what its branches can still undo. " +
			"If the application or the rows show that it was committed, first do what docs/upgrading.md says under \"After a restore\""
	case committing:
		situation = "was being committed"
		remedy = "that may have been completed since. Resume it: a branch that is committed already stays as it is"
	case rollingBack:
		situation = "was being rolled back"
		remedy = "that may have been completed since. Resume it: a branch that is rolled back already stays as it is"
	}

	if phaseOf(&s) != parked { // A parked transaction already waits for an operator.
		g.Attempts = ^g.Attempts // The complement marks the transaction as stopped: see IsStopped.
	}
	g.Status = RestoredStatus(g.Status)
	g.DueAt = 0
	reason := fmt.Sprintf("restored from a backup of %s, when it %s; %s", at.UTC().Format(time.RFC3339), situation, remedy)
	if g.Evidence != "" {
		reason += "\n" + g.Evidence
	}
	g.Evidence = clip.Ellipsis(reason, maxEvidence)
	return s
}

// RestoredStatus returns the status that [Restored] gives a transaction with status s.
func RestoredStatus(s protocol.GlobalStatus) protocol.GlobalStatus {
	if phaseOfStatus(s) == parked {
		return s
	}
	return failureOf(s)
}
