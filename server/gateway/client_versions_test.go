package gateway

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// The expected numbers come from the enum TransactionExceptionCode of each client version. The versions differ in
// whether LockKeyConflictFailFast exists, and in its number.
func TestExceptionCodesAreThoseOfTheClientsVersion(t *testing.T) {
	const conflict, failFast1, failFast2 = 2, 19, 20
	for _, test := range []struct {
		version string
		want    protocol.ExceptionCode
	}{
		{"", conflict}, {"1.4.2", conflict}, {"1.5.0", failFast1}, {"1.5.2", failFast1}, {"1.8.0", failFast1},
		{"2.0.0", failFast2}, {"2.2.0", failFast2}, {"2.6.0", failFast2},
	} {
		t.Run(test.version, func(t *testing.T) {
			w := newWorld(t, nil)
			w.coordinator.handle = func(_ coordinator.Caller, m protocol.Message, _ map[string]string, reply coordinator.Replier) bool {
				if _, ok := m.(*protocol.BranchRegister); !ok {
					return false
				}
				reply(&protocol.BranchRegisterResult{TxResult: protocol.Failure(protocol.ExceptionLockKeyConflictFailFast, "held")}, nil)
				return true
			}
			c := w.dial()
			c.registerTM(test.version)
			register := &protocol.BranchRegister{XID: "x", ResourceID: "db", LockKey: "t:1"}
			c.send(frame.Request, 2, register, nil)
			_, m := c.receive()
			assert.Equal(t, test.want, m.(*protocol.BranchRegisterResult).Exception)
			c.send(frame.OneWay, 3, &protocol.Merged{Messages: []protocol.Message{register}}, nil)
			_, m = c.receive()
			assert.Equal(t, test.want, m.(*protocol.MergedResult).Messages[0].(*protocol.BranchRegisterResult).Exception)
		})
	}
	for code := range protocol.ExceptionNotRaftLeader {
		assert.Equal(t, code, exceptionCodeFor(0, code), "every version knows the others that this coordinator uses")
	}
}

// A node without a leader refuses every kind of request with the code NotRaftLeader. A client before 2.0 would mistake
// that code for a lock conflict, or fail to decode the response.
func TestOlderClientsKnowNoLeaders(t *testing.T) {
	for version, want := range map[string]protocol.ExceptionCode{
		"1.4.2": protocol.ExceptionUnknown, "1.8.0": protocol.ExceptionUnknown, "2.0.0": protocol.ExceptionNotRaftLeader,
	} {
		w := newWorld(t, nil)
		w.coordinator.handle = func(_ coordinator.Caller, m protocol.Message, _ map[string]string, reply coordinator.Replier) bool {
			reply(coordinator.Elsewhere(m, "no leader"), nil)
			return true
		}
		c := w.dial()
		c.registerTM(version)
		for _, m := range []protocol.Message{
			&protocol.GlobalBegin{}, &protocol.GlobalCommit{}, &protocol.GlobalRollback{}, &protocol.GlobalStatusRequest{},
			&protocol.BranchRegister{ResourceID: "db"}, &protocol.BranchReport{},
		} {
			c.send(frame.Request, 2, m, nil)
			_, answer := c.receive()
			result, _ := protocol.ResultOf(answer)
			assert.Equal(t, want, result.Exception, "%s: %T", version, answer)
		}
	}
}

// A client of version 1.6 treats every status in the response to a commit as success, except TimeoutRollbacking (6) and
// TimeoutRollbacked (13).
func TestACommitThatFailedIsNoSuccessToAnyVersionThatLooks(t *testing.T) {
	for _, test := range []struct {
		version       string
		answer, heard protocol.GlobalStatus
	}{
		{"1.5.2", protocol.StatusFinished, protocol.StatusFinished},
		{"1.6.0", protocol.StatusFinished, protocol.StatusTimeoutRollbacking},
		{"1.6.1", protocol.StatusTimeoutRollbackFailed, protocol.StatusTimeoutRollbacking},
		{"1.6.1", protocol.StatusTimeoutRollbacked, protocol.StatusTimeoutRollbacked},
		{"1.6.1", protocol.StatusCommitted, protocol.StatusCommitted},
		{"1.6.1", protocol.StatusCommitRetrying, protocol.StatusCommitRetrying},
		{"1.7.0", protocol.StatusFinished, protocol.StatusFinished},
		{"2.6.0", protocol.StatusTimeoutRollbackFailed, protocol.StatusTimeoutRollbackFailed},
	} {
		t.Run(test.version+" "+test.answer.String(), func(t *testing.T) {
			w := newWorld(t, nil)
			w.coordinator.handle = func(_ coordinator.Caller, _ protocol.Message, _ map[string]string, reply coordinator.Replier) bool {
				reply(&protocol.GlobalCommitResult{TxResult: protocol.OK(), Status: test.answer}, nil)
				return true
			}
			c := w.dial()
			c.registerTM(test.version)
			c.send(frame.Request, 2, &protocol.GlobalCommit{Global: protocol.Global{XID: "x"}}, nil)
			_, m := c.receive()
			assert.Equal(t, test.heard, m.(*protocol.GlobalCommitResult).Status)
		})
	}
}
