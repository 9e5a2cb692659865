//go:build linux

package faults

import (
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// TestStoppedCoordinator suspends the coordinator with SIGSTOP for longer than the timeout of some transactions.
// Meanwhile, callers keep requesting transfers.
func TestStoppedCoordinator(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	pause, timeout := 6*time.Second, 5*time.Second
	if *long {
		pause = time.Minute // longer than clients wait for a reply, and longer than they keep a silent connection
	}
	b := newBank(t, testenv.MariaDB(t))
	var enough atomic.Bool
	var answered, done atomic.Int64 // the numbers of ended transfers and of committed transfers
	var customers sync.WaitGroup
	for i := range 8 {
		customers.Go(func() {
			mode := []string{modeAT, modeTCC, modeCall, modeMixed}[i%4]
			for n := 0; !enough.Load(); n++ {
				if b.place(b.newOrder(mode, n%4 != 0, timeout)).Outcome == committed {
					done.Add(1)
				}
				answered.Add(1)
			}
		})
	}
	defer customers.Wait()
	defer enough.Store(true)
	// awaitMore waits until n more transfers are committed.
	awaitMore := func(n int64) {
		t.Helper()
		goal := done.Load() + n
		require.Eventually(t, func() bool { return done.Load() >= goal }, patience, 10*time.Millisecond)
	}
	awaitMore(50)

	b.coordinator.signal(syscall.SIGSTOP)
	before := answered.Load()
	<-time.After(pause) // transfers must not make progress during this time
	require.Less(t, answered.Load()-before, int64(100), "transfers went on without a coordinator")
	b.coordinator.signal(syscall.SIGCONT)
	awaitMore(100)

	enough.Store(true)
	customers.Wait()
	b.settle(t)
}

// TestSilentResource makes one resource accept phase-two requests without ever responding. The transactions that depend
// on that resource wait. All other transactions must finish, even if they use the same process.
func TestSilentResource(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	waiting, others := 60, 20
	if *long {
		waiting, others = 3000, 100 // more than the coordinator's limit on phase-two requests in flight
	}
	b := newBank(t, testenv.MariaDB(t))
	quiet := b.medianTransfer(others)

	b.credit.kill()
	b.credit.config.Silent = true
	b.credit.start()
	var customers sync.WaitGroup
	var confirmed atomic.Int64 // transfers that ended while the resource was silent, and before answerTimeout
	var speaks atomic.Bool
	defer customers.Wait()
	for range waiting {
		customers.Go(func() {
			// With many writers, SQLite may keep a writer waiting beyond its timeout. That transfer is rolled back, and
			// is placed again.
			answer := b.place(b.newOrder(modeTCC, true, ample))
			for answer.Outcome == rolledBack {
				answer = b.place(b.newOrder(modeTCC, true, ample))
			}
			if !speaks.Load() && answer.Took < answerTimeout {
				confirmed.Add(1)
			}
		})
	}
	require.Eventually(t, func() bool { return len(b.ledger(t, "debit")) >= others+waiting }, patience, 20*time.Millisecond,
		"not every transfer is confirmed on the side that answers")
	beside := b.medianTransfer(others)
	t.Logf("a transfer takes %v, beside %d that wait %v", quiet, waiting, beside)
	require.Less(t, beside, answerTimeout, "transfers wait for the silent resource, until the coordinator gives that up")
	require.Zero(t, confirmed.Load(), "the resource is not silent")

	speaks.Store(true)
	b.credit.kill()
	b.credit.config.Silent = false
	b.credit.start()
	customers.Wait()
	b.settle(t)
}

// medianTransfer runs n transfers under AT, one after another, and returns their median duration.
func (b *bank) medianTransfer(n int) time.Duration {
	b.t.Helper()
	var took []time.Duration
	for range n {
		answer := b.place(b.newOrder(modeAT, true, ample))
		require.Equal(b.t, committed, answer.Outcome, answer.Error)
		took = append(took, answer.Took)
	}
	slices.Sort(took)
	return took[n/2]
}
