//go:build linux

package javatc

import (
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// long enables the tests that take minutes with a Java coordinator.
var long = flag.Bool("long", false, "also start further Java coordinators, and wait for the deletion of undo logs, which starts after three minutes")

// moveFor makes the side-by-side tests move their clients many times, and kill coordinators during the moves.
var moveFor = flag.Duration("move-for", 0, "move clients between the coordinators under load for this long, killing coordinators")

// patience bounds every wait for something that must happen.
const patience = 3 * time.Minute

// sidePatience replaces patience in the side-by-side tests.
const sidePatience = 4 * time.Minute

// pollInterval is the time between two checks of a condition. Many scenarios poll at the same time.
const pollInterval = 100 * time.Millisecond

func TestMain(m *testing.M) {
	// The scenarios spend most of their time waiting, mainly for timeouts, so many can run in parallel.
	if err := flag.Set("test.parallel", "16"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	leaks.VerifyTestMain(m)
}

// TestTheSDKOnOurCoordinator needs no Java.
func TestTheSDKOnOurCoordinator(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	s := startOurs(t)
	tc := &coordinator{name: "ours", address: s.address, kill: s.kill, restart: func() { s.start() }}
	t.Run("stories", func(t *testing.T) { runAllScenarios(t, tc) })
	t.Run("killed", func(t *testing.T) { testKilled(t, tc) })
}

// TestTheSDKOnAJavaCoordinator is a single test with subtests, because a Java coordinator is slow to start.
func TestTheSDKOnAJavaCoordinator(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	java, tc := startJava(t)
	t.Run("registration", func(t *testing.T) { testRegistration(t, tc) })
	t.Run("the default settings are refused with a remedy", func(t *testing.T) { testDefaultsAreRefused(t, tc) })
	t.Run("stories", func(t *testing.T) {
		if *long { // Java only: our coordinator starts the deletion after a day
			t.Run("undo logs are deleted", func(t *testing.T) {
				t.Parallel()
				testUndoDeletion(t, tc)
			})
		}
		runAllScenarios(t, tc)
	})
	if java == nil {
		return // an external coordinator must not be killed
	}
	// This runs only with -long, because it adds little. The errors during an outage do not depend on the kind of
	// coordinator. And the client registers again as after any lost connection, which a scenario covers.
	if *long {
		t.Run("killed", func(t *testing.T) { testKilled(t, tc) })
	}
	t.Run("ours finishes what its file store holds", func(t *testing.T) { // must be the last user of the Java coordinator, which it stops
		s := prepareOurs(t)
		testMoved(t, tc, func() *coordinator { return importJava(t, java, s) })
	})
	if *long {
		t.Run("a file store has all states", testJavaFileStore)
		t.Run("a fleet", testFleet) // TestSideBySide tests a Java coordinator and ours in one registry
	}
}

// runAllScenarios runs all scenarios against a coordinator in parallel.
func runAllScenarios(t *testing.T, tc *coordinator) {
	for group, stories := range map[string][]scenario{
		"AT": atScenarios, "locks": lockScenarios, "time-outs": timeoutScenarios, "TCC": tccScenarios, "remote participants": remoteScenarios,
		"lost messages": lostMessageScenarios, "lost patience": abandonedCommitScenarios,
	} {
		for _, s := range stories {
			t.Run(group+": "+s.name, func(t *testing.T) {
				t.Parallel()
				s.run(t, tc)
			})
		}
	}
	runSagaScenarios(t, tc)
	t.Run("XA", func(t *testing.T) {
		t.Parallel()
		testXA(t, tc)
	})
}
