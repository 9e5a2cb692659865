package rm_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/rm"
)

// The text of a lock conflict includes only the details that the coordinator has reported.
func TestLockConflictSaysWhatIsKnown(t *testing.T) {
	t.Parallel()
	for want, conflict := range map[string]rm.LockConflict{
		"global lock conflict":                                                               {},
		"global lock conflict: row stock:1 is locked":                                        {Message: "row stock:1 is locked"},
		"global lock conflict: held by a:1:7; see qiao tx show a:1:7":                        {Holder: "a:1:7"},
		"global lock conflict: held by a:1:7: row stock:1 is locked; see qiao tx show a:1:7": {Holder: "a:1:7", Message: "row stock:1 is locked"},
	} {
		assert.EqualError(t, &conflict, want)
	}
}

func TestLockConflictDoesNotRepeatTheHolder(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ message, want string }{
		{
			"global lock acquire failed, xid = a:1:9: row t:1 of db is locked by global transaction a:1:7, branch 8 (Begin)",
			"global lock acquire failed: row t:1 of db is locked (Begin)",
		},
		{"row t:1 of db is reserved by global transaction a:1:7", "row t:1 of db is reserved"},
		{
			"deadlock: a:1:70 waits for row t:1, locked by a:1:7; a:1:7 waits for row t:2, locked by a:1:70",
			"deadlock: a:1:70 waits for row t:1, locked by the holder; the holder waits for row t:2, locked by a:1:70",
		},
	} {
		assert.EqualError(t, &rm.LockConflict{Holder: "a:1:7", Message: c.message},
			"global lock conflict: held by a:1:7: "+c.want+"; retry, as tm.Options.Retries does, or see qiao tx show for the holder")
	}
}

func TestDeadlockSaysHowToAvoidIt(t *testing.T) {
	t.Parallel()
	conflict := &rm.LockConflict{Holder: "a:1:7", Deadlock: true, Message: "deadlock at row t:1: a:1:7 waits for a row of a:1:9 meanwhile"}
	assert.ErrorContains(t, conflict, "change rows in the same order")
}
