package sim

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var (
	seeds     = flag.Uint64("seeds", 0, "how many worlds to simulate, instead of a sample")
	first     = flag.Uint64("first", 1, "the first of these seeds")
	seed      = flag.Uint64("seed", 0, "simulate only this world, and with -v print its transcript")
	crowded   = flag.Bool("crowded", false, "of these seeds, simulate only the crowded worlds")
	keepGoing = flag.Bool("keep-going", false, "go on after a seed has failed")
)

func TestMain(m *testing.M) {
	// With these settings, goroutines that wake each other run in the same order every time, unless a garbage
	// collection interrupts them.
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(1 << 30)
	primeHistory()
	os.Exit(m.Run())
}

// run simulates one world.
func run(t *testing.T, seed uint64) (result *transcript) {
	runtime.GC()
	watchdog := time.AfterFunc(time.Minute, func() {
		_ = pprof.Lookup("goroutine").WriteTo(os.Stderr, 1)
		panic(fmt.Sprintf("seed %d hangs: does a loop tick through a leap, or a goroutine wait for a mutex whose holder waits for its turn?", seed))
	})
	defer watchdog.Stop()
	defer func() {
		if v := recover(); v != nil {
			panic(fmt.Sprintf("seed %d: %v", seed, v))
		}
	}()
	synctest.Test(t, func(*testing.T) { result = simulate(seed) })
	return result
}

// situations lists the events that must occur in a sample of sampleSize seeds. Otherwise the invariants might hold only
// because nothing difficult has happened.
var situations = []string{
	"a kill", "a freeze", "a deploy", "an outage of the log", "an outage of the coordinator", "a signal is delivered", "a timer fires",
	"a saga changes its node", "a running saga's rollback is accepted", "a saga times out after more than a month",
	"the coordinator times out early", "a compensation reuses its row",
	"a step in code is retried", "a saga succeeds in spite of a failed step", "an unread signal is handled",
	"a crowd", "a connection stalls", "the winner of a race fails",
	"a success of loan", "a rollback of loan", "a success of trip", "a rollback of trip", "a success of basket", "a rollback of basket",
}

const sampleSize = 100

func seedCount() uint64 {
	if testenv.Integrating() {
		return cmp.Or(*seeds, sampleSize)
	}
	return cmp.Or(*seeds, sampleSize/10)
}

func TestSeeds(t *testing.T) {
	if *seed != 0 {
		result := run(t, *seed)
		if testing.Verbose() {
			fmt.Print(result)
		}
		requireNoViolation(t, *seed, result)
		return
	}
	seen := map[string]int{}
	var worlds int
	var months float64
	for seed := *first; seed < *first+seedCount(); seed++ {
		if *crowded && !isCrowded(seed) {
			continue
		}
		result := run(t, seed)
		requireNoViolation(t, seed, result)
		for situation, n := range result.seen {
			seen[situation] += n
		}
		worlds++
		months += float64(result.length()) / float64(month)
	}
	t.Logf("%d seeds, %.0f months", worlds, months)
	for _, situation := range slices.Sorted(maps.Keys(seen)) {
		t.Logf("%7d × %s", seen[situation], situation)
	}
	for _, situation := range situations {
		if seen[situation] == 0 && seedCount() >= sampleSize && !*crowded {
			t.Errorf("it never happened: %s", situation)
		}
	}
}

// These worlds contain sequences of events that are too rare for the sample. The seeds reproduce them only as long as
// the simulator draws its random numbers in the same way.
func TestRareWorlds(t *testing.T) {
	for _, seed := range []uint64{
		584,  // A compensation after a success runs into the engine's timeout.
		8333, // Two replicas retry the undo of a step in doubt at once.
		1033, // The notice of an earlier end is handled while the coordinator retries.
		2428, // A compensation after a success fails after the saga's timeout.
		9356, // A rollback arrives while a commit restarts the saga.
		683,  // The owner begins to compensate while another node takes the saga after its timeout.
		2180, // The writes of one saga fail and succeed in turn, which must not flood the log.
	} {
		requireNoViolation(t, seed, run(t, seed))
	}
}

// A sample can lack this situation, so the test searches for a world that has it.
func TestASagaThatWaitsAfterForward(t *testing.T) {
	for seed := uint64(150); seed < 1000; seed++ {
		result := run(t, seed)
		requireNoViolation(t, seed, result)
		if result.seen["a saga waits after Forward"] > 0 {
			return
		}
	}
	t.Error("it never happened")
}

// Each of these crowded worlds has found a bug in the hand-over of sagas.
func TestCrowdedWorlds(t *testing.T) {
	for _, world := range []struct {
		name string
		seed uint64
	}{
		{"a heartbeat is due while a group with a repeated key is written", 7},     // found "lapsed lease"
		{"a queued restart is refused after its node has taken the saga over", 17}, // found "no owner"
	} {
		t.Run(world.name, func(t *testing.T) { requireNoViolation(t, world.seed, run(t, world.seed)) })
	}
}

func requireNoViolation(t *testing.T, seed uint64, result *transcript) {
	t.Helper()
	if result.invariant == "" {
		return
	}
	t.Errorf("seed %d: %s\nat %s: %[2]s: %[4]s\nreplay: go test ./saga/internal/sim -run TestSeeds -seed %[1]d -v",
		seed, result.invariant, span(result.length()), result.violation)
	if !*keepGoing {
		t.FailNow()
	}
}
