package txn

import (
	"flag"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// rewriting reports whether the tests should rewrite their expected output instead of comparing with it. Package
// datadriven defines the flag.
func rewriting() bool { return flag.Lookup("rewrite").Value.String() == "true" }

// STATES.md must match the transition table that the code runs.
func TestDocumentIsPrintedFromTheTable(t *testing.T) {
	const path = "./STATES.md"
	if rewriting() {
		require.NoError(t, os.WriteFile(path, []byte(Document()), 0o644))
	}
	written, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, Document(), string(written), "server/txn/STATES.md is stale: run make docs")
}

// Every phase must have a row for every event, and the last row for an event must have no condition. So every event
// finds a transition.
func TestTableIsComplete(t *testing.T) {
	for p := absent; p <= finished; p++ {
		for k := onBegin; k <= onOperate; k++ {
			var last *transition
			for i := range table[p] {
				if table[p][i].on != k {
					continue
				}
				require.False(t, last != nil && last.when == nil, "%s in %s: a row after the unconditional one is never taken", k, p)
				last = &table[p][i]
			}
			require.NotNil(t, last, "%s in %s has no row", k, p)
			require.Nil(t, last.when, "%s in %s may match no row", k, p)
		}
	}
}
