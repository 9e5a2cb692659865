package txn

import (
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// failedMark begins the application data (a JSON object) of a saga step that failed, and whose compensation then failed
// too.
//
// A step has only one status, which the failed compensation overwrites. But an operator must still be able to
// distinguish a step that succeeded, such as a completed charge, from a step whose outcome is unknown. So the step's
// own failure is recorded in its data.
const failedMark = `{"qiao::failed":true`

// StepHadFailed reports whether a saga step had itself failed before its compensation failed.
func StepHadFailed(b *storage.Branch) bool { return strings.HasPrefix(b.ApplicationData, failedMark) }

// wouldHideFailure reports whether the reported status of a failed compensation would overwrite the only record that the
// step itself failed.
func wouldHideFailure(b *storage.Branch, reported protocol.BranchStatus) bool {
	return b.Type == protocol.TypeSaga && b.Status == protocol.BranchPhaseOneFailed &&
		reported == protocol.BranchPhaseTwoRollbackFailedRetryable && !StepHadFailed(b)
}

// markFailed returns a step's application data with failedMark added. It keeps the
// data only if it holds a saga outline, the summary of the saga's states that
// operators are shown. Any other data is discarded.
func markFailed(data string) string {
	if _, ok := protocol.ParseSagaOutline(data); ok {
		return failedMark + "," + strings.TrimSpace(data)[1:] // Replace the object's opening brace.
	}
	return failedMark + "}"
}
