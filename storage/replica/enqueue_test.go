package replica_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage/quorum"
	"github.com/qiao-tx/qiao/storage/storetest"
)

// Batches from Enqueue, for which no client waits, are not lost when the leadership is transferred.
func TestATransferKeepsWhatIsQueued(t *testing.T) {
	c := cluster{newNode(t, "a"), newNode(t, "b"), newNode(t, "c")}
	for _, n := range c {
		n.election = 4 * time.Second // long enough that only the test's transfers change the leader
		n.start(c.members()...)
	}
	for id := int64(1); id < 2000; {
		from := c.leader(t)
		passed := make(chan error, 1)
		go func() { passed <- from.get().Resign(t.Context()) }()
		var queued []string
		for len(passed) == 0 {
			b := storetest.Life(id)[0]
			if from.get().Enqueue(b, func(error) {}) == nil {
				queued = append(queued, b.XID)
			}
			id++
		}
		if err := <-passed; !errors.Is(err, quorum.ErrChanging) { // a new cluster may still be changing its members
			require.NoError(t, err)
		}
		for _, x := range queued {
			eventually(t, x+" is there", func() bool {
				s, err := c.leader(t).get().Load(t.Context(), x)
				return err == nil && s.Exists()
			})
		}
		t.Log(len(queued), "were queued")
	}
}
