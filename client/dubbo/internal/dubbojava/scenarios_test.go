//go:build linux

package dubbojava

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// testPlain runs one transfer for each protocol, mode and decision, one after the other.
func (w *world) testPlain(t *testing.T, by string) {
	for _, over := range []string{constant.DubboProtocol, constant.TriProtocol} {
		for _, mode := range []string{modeAT, modeTCC} {
			for _, commit := range []bool{true, false} {
				f := w.open(t, by, over, mode, commit)
				w.end(t, f)
				w.check(t, f)
			}
		}
	}
}

// testMiddle checks that a checked transaction commits with Java in the middle of its call chain. Java calls Go twice
// inside the transaction, and once while the transaction is suspended.
func (w *world) testMiddle(t *testing.T) {
	const owner = "owner98"
	for in := range javaPorts {
		for out := range goPorts {
			require.NoError(t, w.app.TM().Run(t.Context(), tm.Options{Name: "relay", Timeout: patience}, func(ctx context.Context) error {
				_, err := w.call(ctx, in, bankInterface, "relay", address(out, goPorts), owner, int64(amount))
				return errors.Join(err, expectOneRow(w.home.ExecContext(ctx, "UPDATE account SET money = money - ? WHERE owner = ?", 2*amount, owner)))
			}), "%s, then %s", in, out)
		}
	}
	assert.Equal(t, "1080 0", w.account(t, "go", owner))
}

// testOddAttachments checks that a call from Java is refused, and changes nothing, if its attachment is not a valid XID
// of this coordinator.
func (w *world) testOddAttachments(t *testing.T) {
	const (
		owner   = "owner99"
		unknown = "was never begun on this coordinator"
	)
	local := datasource.ErrLocalWrite.Error()
	for _, odd := range []struct {
		name        string
		attachments map[string]any
		dubbo, tri  string // the error text that the caller gets over each protocol
	}{
		{"no XID", map[string]any{"TX_XID": "nonsense"}, "malformed XID", "malformed XID"},
		{"no XID, in lower case", map[string]any{"tx_xid": "nonsense"}, "malformed XID", "malformed XID"},
		{"two of them", map[string]any{"TX_XID": "10.0.0.7:8091:1", "tx_xid": "10.0.0.7:8091:2"},
			"more than one transaction", unknown}, // Over Triple, Java sends only one of the two keys.
		{"another coordinator's", map[string]any{"TX_XID": "10.0.0.7:8091:42"}, unknown, unknown},
		{"a number", map[string]any{"TX_XID": 42}, "TX_XID", "TX_XID"},
		// Java sends no lists over Triple, so these calls arrive without a transaction.
		{"a list of one", map[string]any{"TX_XID": []string{"10.0.0.7:8091:42"}}, unknown, local},
		{"a list of two", map[string]any{"TX_XID": []string{"10.0.0.7:8091:42", "10.0.0.7:8091:43"}}, "more than one transaction", local},
	} {
		for over, refusal := range map[string]string{constant.DubboProtocol: odd.dubbo, constant.TriProtocol: odd.tri} {
			a := w.java.Do(javapeer.Command{
				"op": "odd", "bank": address(over, goPorts), "owner": owner, "money": amount, "attachments": odd.attachments,
			})
			assert.Contains(t, a.Error, refusal, "%s over %s: %s", odd.name, over, a.Outcome)
		}
	}
	assert.Equal(t, "1000 0", w.account(t, "go", owner))
}

// testGoKilled kills the Go provider between phase one and phase two of transactions that Java began. The decisions
// must survive this, and also a crash of the coordinator. The provider must receive them after its restart.
func (w *world) testGoKilled(t *testing.T) {
	all := w.openAll(t, "java")
	w.provider.kill()
	for _, f := range all {
		w.end(t, f)
	}
	w.restartCoordinator(t)
	w.provider.start()
	for _, f := range all {
		w.check(t, f)
	}
	require.Eventually(t, func() bool {
		for over := range goPorts {
			if w.callOutsideTransaction(over).Error != "" {
				return false
			}
		}
		return true
	}, patience, 100*time.Millisecond, "Java's references connect again")
}

// restartCoordinator restarts the coordinator, and waits until Java's resource manager has reconnected. It keeps
// calling Java, because the resource manager waits for a minute after its start unless it has a request to send. Also,
// if the resource manager looked up the coordinator while it was down, it has no service until its next lookup.
func (w *world) restartCoordinator(t *testing.T) {
	w.tc.Kill()
	w.tc.Restart()
	require.Eventually(t, func() bool {
		tx, err := w.app.TM().Begin(t.Context(), tm.Options{Name: "are you there"})
		if err != nil {
			return false
		}
		_, err = w.call(xid.NewContext(t.Context(), tx.XID()), constant.DubboProtocol, bankInterface, "add", fmt.Sprint("owner", owners-1), int64(1))
		return errors.Join(err, tx.Rollback(t.Context())) == nil
	}, patience, 100*time.Millisecond, "Java's resource manager reaches the coordinator")
	f := w.open(t, "go", constant.DubboProtocol, modeAT, true)
	w.end(t, f)
	w.check(t, f)
}

// testRestarted restarts the coordinator while transactions that Java and Go began are open.
func (w *world) testRestarted(t *testing.T) {
	all := slices.Concat(w.openAll(t, "java"), w.openAll(t, "go"))
	w.restartCoordinator(t)
	for _, f := range all {
		w.end(t, f)
	}
	for _, f := range all {
		w.check(t, f)
	}
}

// testJavaKilled kills the Java provider between phase one and phase two of transactions that Go began.
func (w *world) testJavaKilled(t *testing.T) {
	w.awaitNoUndoRecords(t, "java") // Java reports a branch as committed before it deletes the undo record.
	all := w.openAll(t, "go")
	w.java.Kill()
	for _, f := range all {
		w.end(t, f)
	}
	w.java = javapeer.Launch(w.t, w.program)
	for _, f := range all {
		w.check(t, f)
	}
	again := w.open(t, "java", constant.TriProtocol, modeTCC, true)
	w.end(t, again)
	w.check(t, again)
}

// callOutsideTransaction makes Java call Go many times outside of a transaction.
func (w *world) callOutsideTransaction(over string) javapeer.Answer {
	return w.java.Do(javapeer.Command{"op": "outside", "bank": address(over, goPorts)})
}

// testOutside checks that the earlier tests have not leaked a transaction into any Java thread or any Go call.
func (w *world) testOutside(t *testing.T) {
	for _, over := range []string{constant.DubboProtocol, constant.TriProtocol} {
		a := w.callOutsideTransaction(over)
		assert.Equal(t, []string{"null"}, a.Events, "calls of Go over %s: %s", over, a.Error)
		var calls sync.WaitGroup
		for range 64 {
			calls.Go(func() {
				x, err := w.call(t.Context(), over, bankInterface, "xid")
				assert.NoError(t, err)
				assert.Equal(t, "null", x, "calls of Java over %s", over)
			})
		}
		calls.Wait()
	}
}
