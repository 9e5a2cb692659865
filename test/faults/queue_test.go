//go:build linux

package faults

import (
	"cmp"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

// TestKillWhileAWriterQueues lets one transfer hold the lock on an account. It kills a process while the statement of a
// second transfer has been rolled back, and waits in the lock queue.
func TestKillWhileAWriterQueues(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	b := newBank(t, testenv.MariaDB(t))
	for _, test := range []struct {
		name   string
		victim *process
		// want is the outcome of the second transfer, or "" if it may have either.
		want string
	}{
		{"coordinator", b.coordinator, ""},
		{"debit", b.debit, rolledBack},
		{"nobody", nil, committed},
	} {
		for _, commit := range []bool{true, false} {
			if !t.Run(test.name+", the holder to be "+requestedOutcome(commit), func(t *testing.T) { b.contend(t, commit, test.victim, test.want) }) {
				return // the later cases would fail for the same reason
			}
		}
	}
}

// namesRows tells a request for locks from a keep-alive, which is an empty lock query.
func namesRows(m protocol.Message) bool { return m.(*protocol.GlobalLockQuery).LockKey != "" }

func (b *bank) contend(t *testing.T, commit bool, victim *process, want string) {
	holder := b.newOrder(modeAT, commit, ample)
	waiter := b.newOrder(modeAT, true, ample)
	waiter.Legs[0].Move.Account = holder.Legs[0].Move.Account
	holds := make(chan struct{})
	queues := make(chan struct{})
	decides := make(chan struct{})
	decide := sync.OnceFunc(func() { close(decides) })
	defer decide()
	placeUntil := func(o order, step <-chan struct{}) <-chan transferResult {
		answered := make(chan transferResult, 1)
		go func() { answered <- b.place(o) }()
		select {
		case <-step:
		case <-time.After(patience):
			t.Fatalf("the step was never reached; the transfer: %+v", <-answered)
		}
		return answered
	}

	b.arm(b.tm, beforeDecision, 1, func() {
		close(holds)
		<-decides
	})
	holderEnds := placeUntil(holder, holds)
	b.arm(b.debit, beforeQueueing, 1, func() {
		b.relay.Set(relay.Trap{Message: protocol.TypeGlobalLockQuery, Only: namesRows, Nth: 1, Fate: relay.Delivered, Act: func() { close(queues) }})
	})
	waiterEnds := placeUntil(waiter, queues)
	if victim != nil {
		victim.kill()
		victim.start()
	}
	decide()
	first, second := <-holderEnds, <-waiterEnds
	b.settle(t)
	b.verify(t, holder, first, requestedOutcome(commit))
	// The audit has already compared the databases with the second outcome. Its status cannot be checked, because the
	// coordinator may have lost the begin.
	require.NotEqual(t, unknown, second.Outcome, second.Error)
	require.Equal(t, cmp.Or(want, second.Outcome), second.Outcome, second.Error)
}
