package quorum

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The nodes are upgraded one at a time to a release with a different protocol and the same durable state. Meanwhile,
// clients keep working, and nodes and the network fail. The majority moves from the old release to the new release, and
// no value may be lost. See storage/format1/DESIGN.md.
func TestRollingUpgradeToAnotherProtocol(t *testing.T) {
	for seed := range *seeds {
		w := newWorld(t, seed, 3+2*int(seed%2), 0)
		var client, disturb func()
		client = func() { w.client(); w.after(w.upTo(30*time.Millisecond), client) }
		calm := 5*time.Second + time.Duration(w.founderCount)*8*time.Second
		disturb = func() {
			if w.now < calm {
				w.disturb()
				w.after(w.upTo(4*time.Second), disturb)
			}
		}
		w.after(0, client)
		w.after(3*time.Second, disturb)
		w.run(5 * time.Second)
		for _, i := range w.random.Perm(w.founderCount) {
			m := w.nodes[i]
			m.crash()
			m.release++
			w.run(w.now + w.upTo(8*time.Second))
		}
		w.run(max(w.now, calm))
		clear(w.cut)
		w.loss = 0
		for _, m := range w.nodes {
			m.disk.Fail = nil
		}
		w.run(w.now + 20*time.Second)
		if w.violation == nil {
			w.checkAgreement()
		}
		require.NoError(t, w.violation, "seed %d", seed)
		require.NotEmpty(t, w.acknowledged)
	}
}
