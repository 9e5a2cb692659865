package deadlock

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func wait(waiter, holder string) Wait {
	return Wait{Waiter: waiter, Holder: holder, Row: "row of " + holder}
}

func TestTheWaitThatClosesACycleIsToldAndNotRemembered(t *testing.T) {
	var g Graph
	require.Nil(t, g.Add(wait("T1", "T2"), 0, 100))
	require.Nil(t, g.Add(wait("T2", "T3"), 0, 100))
	require.Nil(t, g.Add(wait("T4", "T1"), 0, 100), "who waits for a cycle is not in it")
	cycle := g.Add(wait("T3", "T1"), 1, 100)
	require.Equal(t, []Wait{wait("T3", "T1"), wait("T1", "T2"), wait("T2", "T3")}, cycle)
	require.Equal(t, "deadlock: T3 waits for row of T1, locked by T1; T1 waits for row of T2, locked by T2; "+
		"T2 waits for row of T3, locked by T3; roll back T3 and run it again: the others then go on", Describe(cycle))
	require.Nil(t, g.Add(wait("T1", "T2"), 2, 100), "only one transaction is told")
	require.NotNil(t, g.Add(wait("T3", "T1"), 3, 100), "the same one again")
}

func TestAWaitEnds(t *testing.T) {
	for name, end := range map[string]func(g *Graph){
		"by its time":                 func(*Graph) {},
		"when the rows are there":     func(g *Graph) { g.Forget("T1") },
		"when its caller gives it up": func(g *Graph) { g.Add(wait("T1", "T2"), 50, 50) },
	} {
		t.Run(name, func(t *testing.T) {
			var g Graph
			require.Nil(t, g.Add(wait("T1", "T2"), 0, 100))
			end(&g)
			require.Nil(t, g.Add(wait("T2", "T1"), 100, 200))
			g.Expire(200)
			require.True(t, g.Empty())
		})
	}
}

// For random waits, the graph never contains a cycle, and every refused wait would close a cycle.
func TestNoCycleIsRemembered(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		var g Graph
		for now := range int64(60) {
			w := wait(fmt.Sprint(random.IntN(8)), fmt.Sprint(random.IntN(8)))
			if w.Waiter == w.Holder {
				continue
			}
			cycle := g.Add(w, now, now+random.Int64N(40))
			for i := range cycle {
				require.Equal(t, cycle[i].Holder, cycle[(i+1)%len(cycle)].Waiter, "seed %d: %v", seed, cycle)
			}
			for waiter := range g.waits {
				require.Nil(t, g.findPath(waiter, waiter, now, true), "seed %d", seed)
			}
		}
	}
}

func TestALongCycleIsToldShortly(t *testing.T) {
	var g Graph
	for i := range 1000 {
		require.Nil(t, g.Add(wait(fmt.Sprint(i), fmt.Sprint(i+1)), 0, 1))
	}
	cycle := g.Add(wait("1000", "0"), 0, 1)
	require.Len(t, cycle, 1001)
	text := Describe(cycle)
	require.Less(t, len(text), 1000)
	require.Contains(t, text, "over 1001 transactions")
}

func TestWhoReleasesItsRowsIsWaitedForNoMore(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		some := func() string { return fmt.Sprint(random.IntN(8)) }
		var g Graph
		for now := range int64(60) {
			w := Wait{Waiter: some(), Holder: some(), Row: some()}
			if w.Waiter != w.Holder {
				g.Add(w, now, now+random.Int64N(40))
			}
			switch random.IntN(6) {
			case 0:
				g.Forget(some())
			case 1:
				g.Expire(now)
			case 2:
				holder := some()
				want := slices.DeleteFunc(g.Waits(now), func(w Wait) bool { return w.Holder == holder })
				g.Release(holder)
				require.ElementsMatch(t, want, g.Waits(now), "seed %d", seed)
			}
		}
	}
}

func TestACommitDoesNotLookAtWhoWaitsForOthers(t *testing.T) {
	var g Graph
	require.Nil(t, g.Add(wait("listed", "holder"), 0, 100))
	// The index does not have these waits, so only a walk over all waiters would end them.
	unlisted := []Wait{wait("a", "holder"), wait("b", "holder without listed waiters")}
	for _, w := range unlisted {
		g.waits[w.Waiter] = []expiringWait{{w, 100}}
	}
	for _, w := range unlisted {
		g.Release(w.Holder)
	}
	require.Equal(t, unlisted, g.Waits(0))
}
