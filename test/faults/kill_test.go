//go:build linux

package faults

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/tm"
)

const (
	// ample is a timeout that no transaction of these tests reaches.
	ample = 10 * time.Minute
	// orphaned is the timeout of a transaction that its initiator will never decide.
	orphaned = 3 * time.Second
)

// kill describes a test case in which one process gets kill -9 at one step of a transfer.
type kill struct {
	name string
	// moment names the durable state at the step. Kills with the same moment look the same to the process that must
	// recover.
	moment string
	// undecided is true if the victim dies before the decision, so that the intended decision does not matter.
	undecided bool
	// modeSpecific is true if each mode recovers from this kill in a different way.
	modeSpecific bool
	// victim is the process that dies and is started again.
	victim func(*bank) *process
	// arm arranges for die to be called at the step.
	arm func(b *bank, die func())
	// timeout is the timeout of the transaction.
	timeout time.Duration
	// want is the expected outcome. "" means the outcome that the caller requested.
	want string
}

func coordinatorOf(b *bank) *process { return b.coordinator }
func tmOf(b *bank) *process          { return b.tm }
func debitOf(b *bank) *process       { return b.debit }
func creditOf(b *bank) *process      { return b.credit }

// attempt combines a kill with the mode of the transfer, and with the decision that its caller requests.
type attempt struct {
	kill
	mode   string
	commit bool
	die    func()
}

// attempts lists every kill in every mode with both decisions.
func attempts() (all []attempt) {
	for _, mode := range []string{modeAT, modeTCC, modeCall, modeXA} {
		for _, commit := range []bool{true, false} {
			for _, k := range kills(mode, commit) {
				all = append(all, attempt{kill: k, mode: mode, commit: commit})
			}
		}
	}
	return all
}

// representatives keeps one attempt from each class of attempts that need the same recovery. The choice rotates through
// the modes, sides and decisions.
func representatives(all []attempt) (kept []attempt) {
	alike := map[string][]attempt{}
	var kinds []string
	for _, a := range all {
		kind := a.moment
		if a.modeSpecific {
			kind += " under " + a.mode
		}
		if !a.undecided {
			kind += " to be " + requestedOutcome(a.commit)
		}
		if alike[kind] == nil {
			kinds = append(kinds, kind)
		}
		alike[kind] = append(alike[kind], a)
	}
	for turn, kind := range kinds {
		kept = append(kept, alike[kind][turn%len(alike[kind])])
	}
	return kept
}

// TestKillAtEveryStep kills each process at each step of a transaction. The kills run one after another on the same
// bank. The long form covers every mode with both decisions.
func TestKillAtEveryStep(t *testing.T) {
	testenv.Integration(t)
	all := representatives(attempts())
	times := 1
	if *long {
		all, times = attempts(), *rounds
	}
	for _, mode := range []string{modeXA, modeAT, modeTCC, modeCall} { // the slowest first
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			b := newBankFor(t, mode, testenv.MariaDB(t))
			for round := range times {
				for _, a := range all {
					if a.mode != mode {
						continue
					}
					name := a.name + ", to be " + requestedOutcome(a.commit)
					if round > 0 {
						name += fmt.Sprintf(" again %d", round)
					}
					if !t.Run(name, func(t *testing.T) { b.survive(t, a) }) {
						return // the later cases would fail for the same reason
					}
				}
			}
		})
	}
}

// survive runs one transfer during which the victim is killed and restarted, and checks the outcome.
func (b *bank) survive(t *testing.T, k attempt) {
	victim := k.victim(b)
	if victim == b.coordinator && !k.commit {
		// On a busy machine, the coordinator may be down for longer than the client keeps requesting the rollback. The
		// transaction's timeout must then cause the rollback.
		k.timeout = min(k.timeout, time.Minute)
	}
	died := make(chan struct{})
	k.die = func() {
		victim.kill()
		close(died)
	}
	k.arm(b, k.die)
	o, answered := b.placeUntil(t, &k, died)
	victim.start()
	answer := <-answered
	b.settle(t)

	want := cmp.Or(k.want, requestedOutcome(k.commit))
	status := b.status(cmp.Or(answer.XID, b.relay.LastBegun()))
	// On a slow machine, the transfer may exceed its timeout. Either the coordinator or the client may notice that
	// first.
	timedOut := status == protocol.StatusTimeoutRollbacked.String() || strings.Contains(answer.Error, tm.ErrTimedOut.Error())
	if k.timeout < ample && timedOut {
		want = rolledBack
	}
	if k.undecided && victim == b.coordinator && status == protocol.StatusFinished.String() {
		// The begin was lost, which is allowed for a transaction without branches.
		require.Equal(t, rolledBack, answer.Outcome, "what was told, with %q", answer.Error)
		b.expect(o, rolledBack)
		b.audit(t)
		return
	}
	b.verify(t, o, answer, want)
	if victim != b.tm {
		assert.NotEqual(t, unknown, answer.Outcome, "what was told, with %q", answer.Error)
	}
}

// placeUntil begins the transfer during which the victim dies. On a busy machine, the transaction may time out before
// it reaches the step. placeUntil then tries a new transfer with twice the timeout.
func (b *bank) placeUntil(t *testing.T, k *attempt, died <-chan struct{}) (order, <-chan transferResult) {
	t.Helper()
	for ; ; k.timeout *= 2 {
		o := b.newOrder(k.mode, k.commit, k.timeout)
		answered := make(chan transferResult, 1)
		go func() { answered <- b.place(o) }()
		select {
		case <-died:
			return o, answered
		case answer := <-answered:
			// If the transaction can time out, its step comes before its reply, so an armed step means that it timed
			// out first. In other cases, the step and the kill may still follow the reply.
			if k.timeout < ample && answer.Outcome == rolledBack && b.disarm() {
				k.arm(b, k.die)
				continue
			}
			answered <- answer
			select {
			case <-died:
				return o, answered
			case <-time.After(patience):
				t.Fatalf("the step was never reached; the transfer: %+v", answer)
			}
		case <-time.After(patience):
			t.Fatalf("the step was never reached, and the transfer does not end")
		}
	}
}

// disarm cancels all actions that wait for a step, and reports whether there were any.
func (b *bank) disarm() bool {
	b.mu.Lock()
	armed := len(b.actions) > 0
	clear(b.actions)
	b.mu.Unlock()
	return b.relay.Clear() || armed
}

// requestedOutcome returns the outcome that the caller requests.
func requestedOutcome(commit bool) string {
	if commit {
		return committed
	}
	return rolledBack
}

// verify checks that the transfer has the outcome want, in the databases and at the coordinator.
func (b *bank) verify(t *testing.T, o order, answer transferResult, want string) {
	t.Helper()
	x := cmp.Or(answer.XID, b.relay.LastBegun())
	require.Contains(t, statuses[want], b.status(x), "the transfer: %+v", answer)
	if answer.Outcome != unknown {
		require.Equal(t, want, answer.Outcome, "what was told, with %q", answer.Error)
	}
	b.expect(o, want)
	b.audit(t)
}

// kills lists all steps for a mode and a decision.
func kills(mode string, commit bool) []kill {
	all := killsOfTM(commit)
	for _, rm := range []struct {
		name   string
		victim func(*bank) *process
	}{{"debit", debitOf}, {"credit", creditOf}} {
		all = append(all, killsOfRM(rm.name, rm.victim, mode, commit)...)
	}
	all = append(all, killsOfCoordinator(mode, commit)...)
	if mode == modeAT {
		all = append(all, killWithReservation("debit", debitOf, rolledBack), killWithReservation("coordinator", coordinatorOf, ""))
	}
	return all
}

// killWithReservation returns a kill at the moment when the debit side has reserved a row. Reservations are not stored
// anywhere.
func killWithReservation(name string, victim func(*bank) *process, want string) kill {
	name += " " + afterReserve
	return kill{
		name: name, moment: name, undecided: true, victim: victim, timeout: ample, want: want,
		arm: func(b *bank, die func()) { b.arm(b.debit, afterReserve, 1, die) },
	}
}

func killsOfTM(commit bool) []kill {
	at := func(step string, timeout time.Duration, want string) kill {
		return kill{
			name: "TM " + step, moment: "TM " + step, undecided: want == rolledBack, victim: tmOf, timeout: timeout, want: want,
			arm: func(b *bank, die func()) { b.arm(b.tm, step, 1, die) },
		}
	}
	request := protocol.TypeGlobalRollback
	if commit {
		request = protocol.TypeGlobalCommit
	}
	return []kill{
		at(afterBegin, orphaned, rolledBack),
		at(afterFirstBranch, orphaned, rolledBack),
		at(afterSecondBranch, orphaned, rolledBack),
		at(beforeDecision, orphaned, rolledBack),
		{
			name: "TM after the decision is asked for", moment: "TM in the decision", victim: tmOf, timeout: ample,
			arm: func(b *bank, die func()) {
				b.relay.Set(relay.Trap{Message: request, Nth: 1, Fate: relay.Delivered, Act: die})
			},
		},
		at(afterDecision, ample, ""),
	}
}

// moments maps the steps of a resource manager to the durable state at that step. The branch is first registered at the
// coordinator, and its changes are then committed in the database. Next, the phase-two request arrives, and finally it
// is carried out.
var moments = map[string]string{
	beforeRegister: "RM has nothing", afterRegister: "RM has a branch", beforeLocalCommit: "RM has a branch", afterLocalCommit: "RM has its changes",
	orderReceived: "RM has an order", orderDone: "RM has obeyed",
}

func killsOfRM(name string, victim func(*bank) *process, mode string, commit bool) []kill {
	at := func(step string, nth int, want string) kill {
		return kill{
			name: name + " " + step, moment: moments[step], undecided: want == rolledBack, modeSpecific: step != beforeRegister, victim: victim, timeout: ample, want: want,
			arm: func(b *bank, die func()) { b.arm(victim(b), step, nth, die) },
		}
	}
	steps := []kill{
		at(beforeRegister, 1, rolledBack),
		at(afterRegister, 1, rolledBack),
		at(beforeLocalCommit, 1, rolledBack),
		at(afterLocalCommit, 1, rolledBack),
		at(orderReceived, 1, ""),
		at(orderDone, 1, ""),
	}
	if mode == modeCall && commit {
		return steps[:4] // a committed call has no phase two
	}
	if mode == modeAT && commit {
		return steps // the phase two of an AT commit is a single statement
	}
	for _, step := range []struct{ name, like string }{{beforeLocalCommit, orderReceived}, {afterLocalCommit, orderDone}} {
		k := at(step.name, 2, "")
		k.name += " of phase two"
		k.moment = moments[step.like]
		steps = append(steps, k)
	}
	return steps
}

// killsOfCoordinator returns the kills of the coordinator, at these points of each request:
//
//   - when the request reaches it, so that nothing is durable yet
//   - just after that, which races with the write
//   - when the reply leaves it, so that the result is durable, except for a begin
//   - just after that
func killsOfCoordinator(mode string, commit bool) []kill {
	messages := []protocol.TypeCode{
		protocol.TypeGlobalBegin, protocol.TypeGlobalBeginResult,
		protocol.TypeBranchRegister, protocol.TypeBranchRegisterResult,
	}
	switch {
	case commit && mode == modeCall:
		messages = append(messages, protocol.TypeGlobalCommit, protocol.TypeGlobalCommitResult)
	case commit:
		messages = append(messages, protocol.TypeGlobalCommit, protocol.TypeBranchCommit,
			protocol.TypeBranchCommitResult, protocol.TypeGlobalCommitResult)
	default:
		messages = append(messages, protocol.TypeGlobalRollback, protocol.TypeBranchRollback,
			protocol.TypeBranchRollbackResult, protocol.TypeGlobalRollbackResult)
	}
	var steps []kill
	for _, m := range messages {
		for _, fate := range []relay.Fate{relay.Lost, relay.Delivered} {
			timeout := ample
			if m == protocol.TypeGlobalBeginResult || fate == relay.Delivered && m == protocol.TypeGlobalBegin {
				timeout = 4 * orphaned // the client begins again, so the first transaction has no initiator
			}
			name := fmt.Sprintf("coordinator %s %v", map[relay.Fate]string{relay.Lost: "before", relay.Delivered: "just after"}[fate], m)
			steps = append(steps, kill{
				name: name, moment: fmt.Sprint("coordinator at ", m), undecided: slices.Contains(messages[:4], m), victim: coordinatorOf, timeout: timeout,
				arm: func(b *bank, die func()) { b.relay.Set(relay.Trap{Message: m, Nth: 1, Fate: fate, Act: die}) },
			})
		}
	}
	return steps
}
