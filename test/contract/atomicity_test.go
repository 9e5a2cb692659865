//go:build linux

package contract

import (
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/tm"
)

const allOrNothing = "guarantees.md#all-or-nothing"

var atomicity = guarantee{"All or nothing", []scenario{
	{name: "commit", states: "guarantees.md#durability", spansEvent: true, run: commitSurvives},
	{name: "rollback", states: allOrNothing, spansEvent: true, run: rollbackRestoresEveryRow},
	{name: "timeout", states: allOrNothing, run: commitAfterTheTimeoutFails},
	{name: "commit-at-timeout", states: allOrNothing, run: commitAtTheTimeoutHasOneDecision},
	{name: "dirty-row-kept", states: "guarantees.md#your-part", run: rollbackKeepsAnOutsideWrite},
	{name: "dirty-row-reported", states: allOrNothing, run: stuckRollbackIsReported},
	{name: "lost-reply-and-dead-caller", states: allOrNothing, only: pattern{"event": {kill}}, run: callerLosesItsReplyAndDies},
	{name: "run-in-saga-step", states: allOrNothing, only: goCaller, run: failedRunInASagaStepKeepsNothing},
	{name: "write-in-saga-step", states: "guarantees.md#your-part", only: goCaller, run: sagaStepBlocksNoRollback},
	{name: "procedure-in-saga-step", states: "guarantees.md#your-part", only: goOnPostgreSQL, run: procedureInASagaStepBlocksNoRollback},
	{name: "procedure-in-run-in-saga-step", states: allOrNothing, only: goOnPostgreSQL, run: failedRunKeepsNoWriteOfAProcedure},
	{name: "saga-in-run", states: allOrNothing, only: goCaller, run: rollbackKeepsNoWriteOfASaga},
	{name: "suspended-saga", states: allOrNothing, only: goCaller, run: suspendedSagaIsIndependent},
	{name: "forged-headers", states: allOrNothing, only: goToGo, run: forgedHeadersKeepRunAtomic},
	{name: "run-in-handler", states: allOrNothing, only: goCallee, run: failedRunInAHandlerKeepsNothing},
	{name: "run-in-handler-of-try", states: allOrNothing, only: goToGo, run: failedRunBehindATryKeepsNothing},
	{name: "ignored-try", states: allOrNothing, only: goCaller, run: ignoredTryIsCancelled},
	{name: "ignored-try-in-handler", states: allOrNothing, only: goCallee, run: tryThatAHandlerIgnoresIsCancelled},
	{name: "ignored-call-of-try", states: allOrNothing, only: goCallee, run: tryOfAnIgnoredCallIsCancelled},
	{name: "failed-call-in-confirm", states: allOrNothing, only: goCaller, run: confirmIsRepeatedAfterAFailedCall},
	{name: "unfenced-write", states: allOrNothing, only: goCaller, run: cancelUndoesNoFailedWrite},
	{name: "run-in-try", states: allOrNothing, only: goCaller, run: failedRunInATryKeepsNothing},
	{name: "try-before-write", states: allOrNothing, only: goCaller, run: tryAndWriteShareARow(true)},
	{name: "try-after-write", states: allOrNothing, only: goCaller, run: tryAndWriteShareARow(false)},
	{name: "late-write", states: allOrNothing, only: goWithSeata, run: lateWriteIsNotKept(0)},
	{name: "late-write-elsewhere", states: allOrNothing, only: goWithSeata, run: lateWriteIsNotKept(1)},
	{name: "once-after-commit", states: allOrNothing, only: goCaller, spansEvent: true, run: repeatedOrderIsPlacedOnce(nil)},
	{name: "once-after-rollback", states: allOrNothing, only: goCaller, spansEvent: true, run: repeatedOrderIsPlacedOnce(errDeclined)},
	{name: "once-after-dead-caller", states: allOrNothing, only: pattern{"caller": {inGo}, "event": {kill}}, run: keyOfADeadCallerIsFreed},
	{name: "once-with-another-request", states: allOrNothing, only: goCaller, run: keyOfAnotherRequestIsRefused},
	{name: "lost-store", states: allOrNothing, only: pattern{"event": {kill}}, run: runTellsTheTruthAfterALostStore},
	{name: "shop-books", states: allOrNothing, run: checkOrders},
}}

// order takes stock in both databases.
func (tx *transaction) order() error {
	if err := tx.exec(takeStock, tx.run.id); err != nil {
		return err
	}
	return tx.write(takeStock, tx.run.id)
}

// expectOrder checks that both databases agree with each other, and with the result of Run.
func (r *run) expectOrder(result error) {
	r.expect(!errors.Is(result, errStuck), "%v", result)
	want := 100 - ifCommitted(result, 30)
	if errors.Is(result, tm.ErrOutcomeUnknown) {
		want = r.value(r.orderDB.query(loadStock, r.id))
	}
	r.expectStored(r.orderDB, loadStock, want)
	r.expectStored(r.stockDB, loadStock, want)
}

func commitSurvives(r *run) {
	tx := r.begin()
	r.must(tx.order())
	r.awaitEvent()
	err := tx.end(nil)
	r.expectOrder(err)
	r.expect(err == nil, "a transaction whose branches were acknowledged cannot commit: %v", err)
}

func rollbackRestoresEveryRow(r *run) {
	r.addProducts(r.stockDB, 1, 2)
	tx := r.begin()
	r.must(tx.order())
	r.must(tx.write("DELETE FROM product WHERE id = ?", r.id+1))
	r.must(tx.write("INSERT INTO product (id, code, shelf) VALUES (?, ?, ?)", r.id+2, r.id+2, r.id))
	r.must(tx.write(takeStock, r.id))
	r.awaitEvent()
	tx.rollBack()
	r.expectOrder(errDeclined)
	r.expectStored(r.stockDB, "SELECT id FROM product WHERE shelf = ?", r.id+r.id+1)
}

func commitAfterTheTimeoutFails(r *run) {
	tx := r.beginAt(r.initiator, shortTimeout)
	r.must(tx.order())
	r.must(r.awaitEnd(tx.xid))
	r.expect(tx.end(nil) != nil, "the commit succeeded after the timeout")
	r.expectOrder(tm.ErrTimedOut)
}

func commitAtTheTimeoutHasOneDecision(r *run) {
	timeout := time.After(shortTimeout)
	tx := r.beginAt(r.initiator, shortTimeout)
	r.must(tx.order())
	<-timeout
	r.expectOrder(tx.end(nil))
}

// rollBackDirtyRow lets a program without Qiao change a row that a rollback has to restore. It returns Run's error.
func (r *run) rollBackDirtyRow() error {
	tx := r.begin()
	r.must(tx.write(cutPrice, r.id))
	r.must(r.stockDB.exec("UPDATE product SET price = 55 WHERE id = ?", r.id))
	tx.ended = true
	return tx.do(endWith(errDeclined))
}

func rollbackKeepsAnOutsideWrite(r *run) {
	r.expect(r.rollBackDirtyRow() != nil, "a declined transaction succeeded")
	r.expectStored(r.stockDB, loadPrice, 55)
}

func stuckRollbackIsReported(r *run) {
	err := r.rollBackDirtyRow()
	r.mustFailWith(errDeclined, err)
	r.mustFailWith(tm.ErrHeuristic, err)
}

// callerLosesItsReplyAndDies needs another replica of the caller, so one scenario tests both faults.
func callerLosesItsReplyAndDies(r *run) {
	link := relay.New(r.t)
	link.LeadTo(r.nodes[0].Address())
	config := r.initiator.config
	config.Coordinators = []string{link.Address()}
	caller := launch(r.t, r.caller, config)
	defer caller.Kill()
	caller.awaitReady()

	tx := r.beginAt(caller, longTimeout)
	r.must(tx.order())
	link.Set(relay.Trap{Message: protocol.TypeGlobalCommitResult, Nth: 1, Fate: relay.Lost})
	err := tx.end(nil)
	r.expectOrder(err)
	if err != nil {
		r.t.Logf("after the lost reply, the caller got: %v", err)
		r.mustFailWith(tm.ErrOutcomeUnknown, err)
	}
	r.expect(!link.Clear(), "the reply was not lost")
	r.expectOrder(nil)

	abandoned := r.beginAt(caller, orderTimeout)
	r.must(abandoned.order())
	caller.Kill()
	r.must(r.awaitEnd(abandoned.xid))
	r.expectOrder(nil) // only the first order
}

func failedRunInASagaStepKeepsNothing(r *run) {
	request := r.newRequest()
	var result error
	_ = request.block(command{Op: opSagaStep}, func(*session) error { // the saga fails with its step
		result = request.block(command{Op: opGlobal}, func(s *session) error {
			if err := errors.Join(s.exec(takeStock, r.id), request.write(takeStock, r.id)); err != nil {
				return err
			}
			return errDeclined
		})
		return result
	})
	r.mustFailWith(errDeclined, result)
	r.must(r.awaitEnd(request.xid))
	r.expectOrder(result)
}

func sagaStepBlocksNoRollback(r *run) {
	holder := r.begin()
	r.must(holder.exec(cutPrice, r.id))
	request := r.newRequest()
	step := r.start(func() error { return request.block(command{Op: opSagaStep}, executing(cutPrice, r.id)) })
	holder.rollBack()
	r.must(step())
	r.expectStored(r.orderDB, loadPrice, 70)
}

// goOnPostgreSQL selects the callers that can run cuttingInAProcedure.
var goOnPostgreSQL = pattern{"caller": {inGo}, "database": {postgreSQL}}

// cuttingInAProcedure returns a handler that cuts the price with a statement whose rows AT cannot identify.
func (r *run) cuttingInAProcedure() handler {
	return executing(fmt.Sprintf("DO 'BEGIN UPDATE product SET price = price - 30 WHERE id = %d; END'", r.id))
}

func procedureInASagaStepBlocksNoRollback(r *run) {
	holder := r.begin()
	r.must(holder.exec(cutPrice, r.id))
	request := r.newRequest()
	step := r.start(func() error { return request.block(command{Op: opSagaStep}, r.cuttingInAProcedure()) })
	holder.rollBack()
	r.expectStored(r.orderDB, loadPrice, 100-ifCommitted(step(), 30))
}

func failedRunKeepsNoWriteOfAProcedure(r *run) {
	request := r.newRequest()
	err := request.block(command{Op: opSagaStep}, within(opGlobal, inOrder(r.cuttingInAProcedure(), declining)))
	r.expect(err != nil, "the saga succeeded although its step failed")
	r.expectStored(r.orderDB, loadPrice, 100)
}

func rollbackKeepsNoWriteOfASaga(r *run) {
	tx := r.begin()
	compensation := r.register(executing("UPDATE product SET price = price + 30 WHERE id = ?", r.id))
	err := tx.block(command{Op: opSagaStep, ID: compensation}, executing(cutPrice, r.id))
	tx.rollBack()
	r.expectStored(r.orderDB, loadPrice, 100)
	if err != nil {
		r.mustFailWith(saga.ErrInTransaction, err)
	}
}

func suspendedSagaIsIndependent(r *run) {
	tx := r.begin()
	r.must(within(opSuspend, within(opSagaStep, executing(cutPrice, r.id)))(tx.session))
	tx.rollBack()
	r.expectStored(r.orderDB, loadPrice, 70)
}

// forgedHeadersKeepRunAtomic names a transaction that does not exist, with each branch type.
func forgedHeadersKeepRunAtomic(r *run) {
	request := r.newRequest()
	for _, branchType := range []string{xid.TypeAT, xid.TypeTCC, xid.TypeSaga, xid.TypeSagaAnnotation} {
		runs, err := request.callForged("127.0.0.1:1:1", branchType, inRun(inOrder(r.taking(), declining)))
		if runs == 0 {
			r.must(err)
		}
		r.expect(err != nil, "the call with the type %s succeeded although its handler failed", branchType)
		r.expectStored(r.stockDB, loadStock, 100)
	}
}

// failedRunInAHandlerKeepsNothing has a handler that replies with success, for example with an error code in the body.
func failedRunInAHandlerKeepsNothing(r *run) {
	tx := r.beginOrder()
	runs, err := tx.callOnce(r.replicaURL(0), ignoringFailure(inRun(inOrder(r.taking(), declining))))
	if runs == 0 {
		r.must(err)
	}
	err = tx.end(err)
	r.expectStored(r.stockDB, loadStock, 100)
	r.expectStored(r.orderDB, loadStock, 100-ifCommitted(err, 30))
}

// runTellsTheTruthAfterALostStore needs a system of its own, because the other scenarios have open transactions.
func runTellsTheTruthAfterALostStore(r *run) {
	own := startSystem(r.t, combination{singleLog, r.transport, inGo, inGo, r.database, r.style, noEvent})
	if err := own.attempt(loseTheStore, r.headStart, func() {}); err != nil {
		panic(abort{err})
	}
}

func loseTheStore(r *run) {
	r.addProducts(r.orderDB, 1, 2)
	order, local := r.begin(), r.begin()
	r.must(order.order())
	r.must(local.exec(takeStock, r.id+1))

	coordinator := r.nodes[0].(*testenv.Coordinator)
	coordinator.Kill()
	coordinator.AddArguments("--data", r.t.TempDir())
	coordinator.Restart()

	err := order.end(errDeclined)
	if !errors.Is(err, tm.ErrHeuristic) && !errors.Is(err, tm.ErrOutcomeUnknown) {
		r.expectOrder(err)
	}
	err = local.end(nil) // the caller knows all branches of this transaction, so it can undo them itself
	r.expectStored(r.orderDB, "SELECT stock FROM product WHERE id = ? + 1", 100-ifCommitted(err, 30))
}
