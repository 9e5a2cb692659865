package appbench

import (
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestTripsBetweenCommits(t *testing.T) {
	for name, test := range map[string]struct {
		endings             []orderCompletion
		committed, declined int
	}{
		"a slow commit":      {[]orderCompletion{{10, nil}, {17, nil}, {40, nil}, {47, nil}}, 7, 0},
		"a declined order":   {[]orderCompletion{{10, nil}, {17, nil}, {45, ErrDeclined}, {54, nil}}, 7, 30},
		"a failed order":     {[]orderCompletion{{10, nil}, {17, nil}, {45, os.ErrClosed}, {54, nil}}, 7, 0},
		"two declined":       {[]orderCompletion{{10, nil}, {17, nil}, {45, ErrDeclined}, {75, ErrDeclined}, {84, nil}}, 7, 0},
		"no pair of commits": {[]orderCompletion{{10, nil}, {45, ErrDeclined}, {54, nil}}, 0, 0},
	} {
		committed, declined := tripsBetweenCommits(test.endings)
		assert.Equal(t, [2]int{test.committed, test.declined}, [2]int{committed, declined}, name)
	}
}

// A busy machine raises these counts, so the upper bound is generous, and the test makes several attempts to meet it.
func TestRoundTripsOnAHotRow(t *testing.T) {
	for _, database := range databases[1:] {
		t.Run(database.name, func(t *testing.T) {
			t.Parallel()
			o := behindANetwork(t, Server{database.driver, database.start(t)}, "flash-sale", "xa", "at")
			o.Workloads[0].Callers = hotCallers
			for range 5 {
				report, err := Run(t.Context(), o)
				require.NoError(t, err)
				require.NoError(t, report.Err())
				t.Log("\n" + report.Markdown())
				for _, r := range report.Results {
					require.GreaterOrEqual(t, r.Trips.HotCommitted, 5, r.Mode)
					require.GreaterOrEqual(t, r.Trips.HotCommitted+r.Trips.HotDeclined, 14, r.Mode)
				}
				if xa := report.Results[0].Trips; xa.HotCommitted < xa.Holding {
					return
				}
				o.Modes = o.Modes[:1]
			}
			t.Fatal("XA is charged for what its next order does while it waits")
		})
	}
}
