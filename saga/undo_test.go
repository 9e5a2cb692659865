package saga_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
)

func TestAnyReplicaUndoesAWaitingSaga(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		a, b := f.open("a"), f.open("b")
		id := a.startWaiting()
		synctest.Wait()
		began := time.Now()
		s, err := b.Compensate(t.Context(), id, nil)
		require.NoError(t, err)
		assert.Less(t, time.Since(began), 2*time.Second)
		assert.Equal(t, machine.Succeeded, s.Compensation)
		assert.Equal(t, []string{"charge", "refund 70"}, f.called())
		time.Sleep(2 * time.Second)
		assert.Equal(t, protocol.StatusRollbacked, f.status(id))
		assert.Zero(t, f.ownerRows())
	})
}

func TestASignalAfterARollbackShipsNothing(t *testing.T) {
	for _, status := range []protocol.GlobalStatus{protocol.StatusRollbacking, protocol.StatusTimeoutRollbacking} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			a, b := f.open("a"), f.open("b")
			id := a.startWaiting()
			synctest.Wait()
			assert.ErrorIs(t, b.rollBack(id, status), saga.ErrUndoRequested)
			require.NoError(t, a.Signal(t.Context(), id, "packed", 1, saga.SignalOptions{})) // before node a has polled for the undo request
			synctest.Wait()
			assert.Equal(t, []string{"charge", "refund 70"}, f.called())
			assert.Equal(t, protocol.StatusRollbacked, f.status(id))
		})
	}
}

// A rollback waits for the call in flight, so that the compensation gets the call's result and cannot overtake the
// call.
func TestARollbackDuringACall(t *testing.T) {
	for engine := range starts {
		for call, want := range map[string][]string{"charge": {"charge", "refund 70"}, "ship": {"charge", "ship", "recall", "refund 70"}} {
			for _, node := range []string{"a", "b"} {
				t.Run(engine+" "+call+" "+node, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						f := newFleet(t)
						returns := make(chan struct{})
						f.during = func(name string) error {
							if name == call {
								<-returns
							}
							return nil
						}
						replicas := map[string]*replica{"a": f.open("a"), "b": f.open("b")}
						id := replicas["a"].start(engine)
						synctest.Wait()
						undone := make(chan error)
						go func() { _, err := replicas[node].Compensate(t.Context(), id, nil); undone <- err }()
						synctest.Wait()
						assert.Equal(t, want[:len(want)/2], f.called())
						close(returns)
						assert.NoError(t, <-undone)
						time.Sleep(2 * time.Second)
						assert.Equal(t, want, f.called())
						assert.Equal(t, protocol.StatusRollbacked, f.status(id))
						assert.Zero(t, f.ownerRows())
					})
				})
			}
		}
	}
}

func TestARequestToUndoOutlivesItsReplicas(t *testing.T) {
	for engine := range starts {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			returns := make(chan struct{})
			defer close(returns)
			f.during = func(name string) error {
				if name == "ship" {
					<-returns
				}
				return nil
			}
			a, b := f.open("a"), f.open("b")
			id := a.start(engine)
			synctest.Wait()
			a.kill()
			_, err := b.Compensate(t.Context(), id, nil)
			assert.NotErrorIs(t, err, saga.ErrRunning)
			assert.ErrorIs(t, err, saga.ErrUndoRequested)
			b.kill()
			mustRecover(t, f.open("c").Engine, 1)
			time.Sleep(2 * time.Second)
			assert.Equal(t, []string{"charge", "ship", "recall", "refund 70"}, f.called(), engine)
			assert.Equal(t, protocol.StatusRollbacked, f.status(id), engine)
			assert.Zero(t, f.ownerRows(), engine)
		})
	}
}

func TestAMachineThatCannotBeUndoneIsNotStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.during = func(string) error { time.Sleep(time.Minute); return nil }
		a := f.open("a")
		define(t, a.Engine, strings.Replace(orderMachine, `"CompensateState": "Refund"`, `"IsForUpdate": true`, 1))
		id := a.start("machine")
		_, err := a.Compensate(t.Context(), id, nil)
		assert.ErrorIs(t, err, saga.ErrRunning)
		assert.NotErrorIs(t, err, saga.ErrUndoRequested)
		s, err := a.Wait(t.Context(), id)
		require.NoError(t, err)
		assert.Equal(t, machine.Succeeded, s.Status)
	})
}

// An earlier release does not read undo requests. So no request may be accepted for its sagas, because the undo would
// never happen.
func TestNoRequestIsAcceptedForAnEarlierRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		a, b := f.open("a"), f.open("b")
		id := a.startWaiting()
		synctest.Wait()
		_, err := f.db.Exec("UPDATE qiao_saga_node SET epoch = epoch + 1 WHERE node = 'a'") // as when that release starts
		require.NoError(t, err)
		_, err = b.Compensate(t.Context(), id, nil)
		assert.ErrorIs(t, err, saga.ErrRunning)
		assert.NotErrorIs(t, err, saga.ErrUndoRequested)
	})
}

// A saga can succeed despite a stored undo request, if Java's engine has taken it over. An explicit request must
// then still undo the saga, but a timeout must not.
func TestARequestWhoseSagaHasSucceeded(t *testing.T) {
	for kind, want := range map[string][]string{"(undo)": {"charge", "ship", "recall", "refund 70"}, "(timeout)": {"charge", "ship"}} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			id := f.open("a").start("code")
			synctest.Wait()
			_, err := f.db.Exec("INSERT INTO qiao_saga_owner VALUES (?, ?)", id+"#undo", kind)
			require.NoError(t, err)
			time.Sleep(time.Minute)
			assert.Equal(t, want, f.called())
			assert.Zero(t, f.ownerRows())
		})
	}
}

func TestATimeOutBeforeTheDeadlineUndoesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.timeout = 30 * 24 * time.Hour
		a, b := f.open("a"), f.open("b")
		id := a.startWaiting()
		synctest.Wait()
		for _, r := range []*replica{a, b} {
			assert.ErrorContains(t, r.rollBack(id, protocol.StatusTimeoutRollbackRetrying), "has time until")
		}
		require.NoError(t, b.Signal(t.Context(), id, "packed", 1, saga.SignalOptions{}))
		time.Sleep(2 * time.Second)
		assert.Equal(t, []string{"charge", "ship"}, f.called())
		assert.Equal(t, protocol.StatusCommitted, f.status(id))
	})
}

// A coordinator that has not learned of a saga's rollback still requests a commit. That request must not reverse the
// rollback.
func TestACommitDoesNotReverseARollback(t *testing.T) {
	refunds := map[string]struct {
		err  error
		want protocol.BranchStatus
	}{
		"undone":   {nil, protocol.BranchPhaseTwoRollbacked},
		"refused":  {&saga.Exception{Class: "Refused", NotSent: true}, protocol.BranchPhaseTwoRollbackFailedRetryable},
		"in doubt": {errors.New("no answer"), protocol.BranchPhaseTwoRollbackFailedRetryable},
	}
	for engine := range starts {
		for name, refund := range refunds {
			t.Run(engine+" "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := newFleet(t)
					f.during = func(name string) error {
						return map[string]error{"ship": errors.New("no van"), "refund 70": refund.err}[name]
					}
					a := f.open("a")
					id := a.start(engine)
					synctest.Wait()
					_, err := anyOutcome(a.Compensate(t.Context(), id, nil))
					require.NoError(t, err)
					before := f.called()
					status, _ := a.commit(t.Context(), id)
					assert.Equal(t, refund.want, status)
					assert.Equal(t, before, f.called())
				})
			})
		}
	}
}

// A commit request must not reverse a rollback that is overdue either. The saga's node may be gone without a trace, as
// after a Java engine's crash.
func TestACommitDoesNotReverseAnOverdueRollback(t *testing.T) {
	for engine := range starts {
		t.Run(engine, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t)
				returns := make(chan struct{})
				defer close(returns)
				f.timeout = time.Minute
				f.during = func(name string) error {
					if name == "refund 70" {
						<-returns
					}
					return map[string]error{"ship": errors.New("no van")}[name]
				}
				a := f.open("a")
				id := a.start(engine)
				synctest.Wait()
				go func() { _, _ = a.Compensate(t.Context(), id, nil) }()
				synctest.Wait()
				a.kill()
				time.Sleep(time.Hour)
				before := f.called()
				status, _ := f.open("b").commit(t.Context(), id)
				assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
				assert.Equal(t, before, f.called())
			})
		})
	}
}

// Forward runs a state again after its compensation has failed. From then on, only the new run has to be undone.
func TestARollbackEndsAfterForwardHasPassedAFailedCompensation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		broken := map[string]error{"ship": errors.New("no van"), "recall": &saga.Exception{Class: "Refused", NotSent: true}}
		f.during = func(name string) error { return broken[name] }
		a := f.open("a")
		id := a.start("machine")
		synctest.Wait()
		_, err := anyOutcome(a.Compensate(t.Context(), id, nil))
		require.NoError(t, err)
		clear(broken)
		_, err = a.Forward(t.Context(), id, nil)
		require.NoError(t, err)
		s, err := a.Compensate(t.Context(), id, nil)
		require.NoError(t, err)
		assert.Equal(t, machine.Succeeded, s.Compensation)

		_, err = f.db.Exec("UPDATE seata_state_machine_inst SET compensation_status = 'UN'") // as earlier releases left it
		require.NoError(t, err)
		assert.NoError(t, a.rollBack(id, protocol.StatusRollbackRetrying))
		assert.Equal(t, protocol.StatusRollbacked, f.status(id))
		assert.Equal(t, []string{"charge", "ship", "recall", "ship", "recall", "refund 70"}, f.called())
	})
}

func TestARetryCostsTheSameAfterHundreds(t *testing.T) {
	retries := map[string]func(*replica, string) (*saga.Saga, error){
		"refund 70": func(r *replica, id string) (*saga.Saga, error) { return r.Compensate(r.f.t.Context(), id, nil) },
		"ship":      func(r *replica, id string) (*saga.Saga, error) { return r.Forward(r.f.t.Context(), id, nil) },
	}
	for _, c := range [][2]string{{"code", "refund 70"}, {"machine", "refund 70"}, {"machine", "ship"}} {
		engine, failing := c[0], c[1]
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			broken := errors.New("out of order")
			f.during = func(name string) error {
				if name == failing {
					return broken
				}
				return nil
			}
			f.branchReports = errors.New("no such branch") // the states began while the coordinator was unreachable
			a := f.open("a")
			id := a.start(engine)
			synctest.Wait()
			var rows []int
			for range 200 {
				s, err := anyOutcome(retries[failing](a, id))
				require.NoError(t, err)
				rows = append(rows, len(s.States))
			}
			assert.Equal(t, rows[19], rows[199], c)
			assert.LessOrEqual(t, a.logged.count("\n"), 1, c)

			broken = nil
			s, err := retries[failing](a, id)
			require.NoError(t, err)
			stored, err := a.Get(t.Context(), id)
			require.NoError(t, err)
			assert.Len(t, stored.States, rows[199], c)
			assert.Contains(t, []machine.Status{s.Status, s.Compensation}, machine.Succeeded, c)
			assert.NotContains(t, []machine.Status{machine.Failed, machine.Unknown}, stored.Compensation, c)
		})
	}
}

// A nested machine that has undone itself starts as a new instance at each Forward, because its calls need new keys.
func TestRetriesOfANestedMachineLeaveTenInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		broken := errors.New("out of order")
		f.during = func(name string) error {
			if name == "ship" {
				return broken
			}
			return nil
		}
		a := f.open("a")
		define(t, a.Engine, `{"Name": "delivery", "StartState": "Ship", "States": {
		  "Ship": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "ship", "CompensateState": "Recall",
		    "Catch": [{"Exceptions": ["java.lang.Throwable"], "Next": "Undo"}]},
		  "Recall": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "recall"},
		  "Undo": {"Type": "CompensationTrigger", "Next": "Failed"}, "Failed": {"Type": "Fail"}}}`,
			`{"Name": "sale", "StartState": "Charge", "States": {
		  "Charge": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "charge", "IsForUpdate": true, "Next": "Deliver"},
		  "Deliver": {"Type": "SubStateMachine", "StateMachineName": "delivery"}}}`)
		s, err := anyOutcome(a.Start(t.Context(), "sale", nil, saga.StartOptions{}))
		require.NoError(t, err)

		type size struct{ instances, rows, branches int64 }
		sizeAfter := func(retries int) (n size) {
			for range retries {
				retried, err := anyOutcome(a.Forward(t.Context(), s.ID, nil))
				require.NoError(t, err)
				require.Equal(t, machine.Unknown, retried.Status)
			}
			require.NoError(t, f.db.QueryRow("SELECT COUNT(*) FROM seata_state_machine_inst").Scan(&n.instances))
			require.NoError(t, f.db.QueryRow("SELECT COUNT(*) FROM seata_state_inst").Scan(&n.rows))
			n.branches = f.ids
			return n
		}
		early := sizeAfter(20)
		assert.EqualValues(t, 1+machine.MaxAttemptRows, early.instances)
		assert.Equal(t, early, sizeAfter(50))

		broken = nil
		s, err = a.Forward(t.Context(), s.ID, nil)
		require.NoError(t, err)
		assert.Equal(t, machine.Succeeded, s.Status)
		assert.Equal(t, slices.Concat([]string{"charge"}, slices.Repeat([]string{"ship", "recall"}, 71), []string{"ship"}), f.called())
	})
}
