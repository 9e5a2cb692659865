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

// long asks for what takes a Java coordinator minutes.
var long = flag.Bool("long", false, "also start further Java coordinators, and wait for the deletion of undo logs, which starts after three minutes")

// patience bounds every wait for something that must happen.
const patience = 3 * time.Minute

// pause is between two looks at what many stories wait for at once.
const pause = 100 * time.Millisecond

func TestMain(m *testing.M) {
	// The stories wait most of the time, for time-outs above all.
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
	t.Run("stories", func(t *testing.T) { tellAll(t, tc) })
	t.Run("killed", func(t *testing.T) { testKilled(t, tc) })
}

// TestTheSDKOnAJavaCoordinator is one test, because a Java coordinator takes its time to
// start.
func TestTheSDKOnAJavaCoordinator(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	java, tc := startJava(t)
	t.Run("registration", func(t *testing.T) { testRegistration(t, tc) })
	t.Run("stories", func(t *testing.T) {
		if *long { // ours starts it after a day
			t.Run("undo logs are deleted", func(t *testing.T) {
				t.Parallel()
				testUndoDeletion(t, tc)
			})
		}
		tellAll(t, tc)
	})
	if java == nil {
		return // it must be left alone
	}
	// What an application sees while its coordinator is away does not depend on that; and it
	// registers again as after any lost connection, of which a story tells.
	if *long {
		t.Run("killed", func(t *testing.T) { testKilled(t, tc) })
	}
	t.Run("ours finishes what its file store holds", func(t *testing.T) { // the last: it ends the Java coordinator
		s := prepareOurs(t)
		testMoved(t, tc, func() *coordinator { return importJava(t, java, s) })
	})
	if *long {
		t.Run("a file store has all states", testJavaFileStore)
		t.Run("a fleet", testFleet) // test/sidebyside has a Java coordinator in a registry, with ours beside it
	}
}

// tellAll tells all stories to a coordinator at once.
func tellAll(t *testing.T, tc *coordinator) {
	for group, stories := range map[string][]story{
		"AT": storiesOfAT, "locks": storiesOfLocks, "time-outs": storiesOfTimeouts, "TCC": storiesOfTCC, "remote participants": storiesOfRemote,
		"lost messages": storiesOfLostMessages, "lost patience": storiesOfPatience,
	} {
		for _, s := range stories {
			t.Run(group+": "+s.name, func(t *testing.T) {
				t.Parallel()
				s.run(t, tc)
			})
		}
	}
	tellSagas(t, tc)
	t.Run("XA", func(t *testing.T) {
		t.Parallel()
		testXA(t, tc)
	})
}
