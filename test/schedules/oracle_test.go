package schedules

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"

	"github.com/stretchr/testify/require"
)

// oracle caches the possible outcomes of plain local transactions on one server. It is safe for concurrent use.
type oracle struct{ outcomesByScenario sync.Map }

// outcomes holds the known outcomes of one scenario, regardless of its shape and settings.
type outcomes struct {
	mu       sync.Mutex
	seen     map[string]bool
	complete bool
}

// allows reports whether plain transactions can have the same outcome as the run r. If not, it also lists their
// possible outcomes. It tries the serial orders first, because they produce nearly all outcomes. In a scenario with
// noLostUpdate, only serial orders count.
func (o *oracle) allows(d *database, sc *scenario, r run) (ok bool, all []string) {
	plain := *sc
	plain.isOracle = true
	entry, _ := o.outcomesByScenario.LoadOrStore(fmt.Sprint(sc.programNames(), sc.setup, sc.level), &outcomes{seen: map[string]bool{}})
	known := entry.(*outcomes)
	known.mu.Lock()
	defer known.mu.Unlock()
	learn := func(r run) {
		require.NoError(d.t, r.err, "plain transactions in %s:\n%s", sc, r.transcript)
		known.seen[r.outcome()] = true
	}
	for order := range permutations(len(sc.programs)) {
		if !known.seen[r.outcome()] && !known.complete {
			learn(d.play(&plain, nil, serial{order, r.results}))
		}
	}
	if !known.seen[r.outcome()] && !known.complete && !sc.noLostUpdate {
		for other := range d.explore(&plain, nil) {
			learn(other)
		}
		known.complete = true
	}
	if known.seen[r.outcome()] {
		return true, nil
	}
	return false, slices.Sorted(maps.Keys(known.seen))
}

// permutations yields the permutations of the numbers from 1 to n, starting with the ascending order.
func permutations(n int) iter.Seq[[]int] {
	return func(yield func([]int) bool) {
		if n == 0 {
			yield(nil)
			return
		}
		for shorter := range permutations(n - 1) {
			for i := n - 1; i >= 0; i-- {
				if !yield(slices.Insert(slices.Clone(shorter), i, n)) {
					return
				}
			}
		}
	}
}
