package txn

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

func TestFailingSince(t *testing.T) {
	label := storage.Labels("").With(storage.LabelFailing, "9000")
	for name, c := range map[string]struct {
		global storage.Global
		want   int64
	}{
		"failing":                    {storage.Global{Status: protocol.StatusCommitRetrying, Attempts: 3, Evidence: "busy", Labels: label}, 9000},
		"left by an earlier release": {storage.Global{Status: protocol.StatusCommitRetrying, Attempts: 3, Evidence: "busy"}, 1000},
		"resumed after a final no":   {storage.Global{Status: protocol.StatusRollbackRetrying, Evidence: "dirty"}, 0},
		"a saga that waits":          {storage.Global{Status: protocol.StatusCommitRetrying, Attempts: 3}, 0},
		"waiting for an operator":    {storage.Global{Status: protocol.StatusRollbackFailed, Attempts: 3, Evidence: "dirty", Labels: label}, 0},
	} {
		c.global.BeganAt = 1000
		require.Equal(t, c.want, FailingSince(&storage.State{Revision: 5, Global: c.global}), name)
	}
}
