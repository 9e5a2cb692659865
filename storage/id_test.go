package storage

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// SequenceSince is above all ids that nodes can have generated since a given time. A node may have kept counting, or
// may have restarted with a wrong clock.
func TestSequenceSinceIsAboveAllIDs(t *testing.T) {
	at := time.Date(2026, 12, 21, 10, 0, 0, 0, time.UTC)
	worker := int64(1023) << SequenceBits
	for _, days := range []int{0, 1, 400} {
		now := at.AddDate(0, 0, days)
		for name, last := range map[string]int64{
			"a new store":                  0,
			"of a node with a right clock": SequenceAt(at) + 1000,
			"of a node that was ahead":     SequenceAt(at.AddDate(1, 0, 0)),
		} {
			next := SequenceSince(worker|last, at, now)
			since := now.Sub(at)
			require.Greater(t, next, last+since.Milliseconds()*4096, "%s, after %d days: it went on counting", name, days)
			require.Greater(t, next, SequenceAt(now.AddDate(0, 0, 29))+1, "%s, after %d days: it started again", name, days)
			require.Zero(t, next>>SequenceBits)
		}
	}
	require.Greater(t, SequenceSince(7, at, at.AddDate(0, 0, -1)), int64(7), "a clock that was set back")
}
