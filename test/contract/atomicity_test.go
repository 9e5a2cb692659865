//go:build linux

package contract

import (
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/tm"
)

var atomicity = guarantee{"All or nothing", []scenario{
	{name: "commit", states: "guarantees.md#durability", spansEvent: true, run: commitSurvives},
	{name: "rollback", states: "guarantees.md#all-or-nothing", spansEvent: true, run: rollbackRestoresEveryRow},
	{name: "timeout", states: "guarantees.md#all-or-nothing", run: commitAfterTheTimeoutFails},
	{name: "commit-at-timeout", states: "guarantees.md#all-or-nothing", run: commitAtTheTimeoutHasOneDecision},
	{name: "dirty-row-kept", states: "guarantees.md#your-part", run: rollbackKeepsAnOutsideWrite},
	{name: "dirty-row-reported", states: "guarantees.md#all-or-nothing", run: stuckRollbackIsReported},
	{name: "lost-reply-and-dead-caller", states: "guarantees.md#all-or-nothing", only: pattern{"event": {kill}}, run: callerLosesItsReplyAndDies},
	{name: "run-in-saga-step", states: "guarantees.md#all-or-nothing", only: goCaller, run: failedRunInASagaStepKeepsNothing},
	{name: "write-in-saga-step", states: "guarantees.md#your-part", only: goCaller, run: sagaStepBlocksNoRollback},
	{name: "procedure-in-saga-step", states: "guarantees.md#your-part", only: goOnPostgreSQL, run: procedureInASagaStepBlocksNoRollback},
	{name: "procedure-in-run-in-saga-step", states: "guarantees.md#all-or-nothing", only: goOnPostgreSQL, run: failedRunUndoesAProcedure},
	{name: "saga-in-run", states: "guarantees.md#all-or-nothing", only: goCaller, run: rollbackUndoesASaga},
	{name: "run-in-try", states: "guarantees.md#all-or-nothing", only: goCaller, run: failedRunInATryKeepsNothing},
	{name: "try-before-write", states: "guarantees.md#all-or-nothing", only: goCaller, run: tryAndWriteShareARow(true)},
	{name: "try-after-write", states: "guarantees.md#all-or-nothing", only: goCaller, run: tryAndWriteShareARow(false)},
	{name: "late-write", states: "guarantees.md#all-or-nothing", only: goWithSeata, run: lateWriteIsNotKept(0)},
	{name: "late-write-elsewhere", states: "guarantees.md#all-or-nothing", only: goWithSeata, run: lateWriteIsNotKept(1)},
	{name: "once-after-commit", states: "guarantees.md#all-or-nothing", only: goCaller, spansEvent: true, run: repeatedOrderIsPlacedOnce(nil)},
	{name: "once-after-rollback", states: "guarantees.md#all-or-nothing", only: goCaller, spansEvent: true, run: repeatedOrderIsPlacedOnce(errDeclined)},
	{name: "once-after-dead-caller", states: "guarantees.md#all-or-nothing", only: pattern{"caller": {inGo}, "event": {kill}}, run: keyOfADeadCallerIsFreed},
	{name: "shop-books", states: "guarantees.md#all-or-nothing", run: checkOrders},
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
	err := r.newRequest().block(command{Op: opSagaStep}, r.cuttingInAProcedure())
	holder.ended = true
	r.mustFailWith(errDeclined, holder.do(endWith(errDeclined)))
	r.expectStored(r.orderDB, loadPrice, 100-ifCommitted(err, 30))
}

func failedRunUndoesAProcedure(r *run) {
	request := r.newRequest()
	err := request.block(command{Op: opSagaStep}, within(opGlobal, inOrder(r.cuttingInAProcedure(), declining)))
	r.expect(err != nil, "the saga succeeded although its step failed")
	r.expectStored(r.orderDB, loadPrice, 100)
}

func rollbackUndoesASaga(r *run) {
	tx := r.begin()
	compensation := r.register(executing("UPDATE product SET price = price + 30 WHERE id = ?", r.id))
	r.must(tx.block(command{Op: opSagaStep, ID: compensation}, executing(cutPrice, r.id)))
	tx.rollBack()
	r.expectStored(r.orderDB, loadPrice, 100)
}

func failedRunInATryKeepsNothing(r *run) {
	tx := r.begin()
	try := r.register(within(opGlobal, inOrder(executing(cutPrice, r.id), declining)))
	r.mustFailWith(errDeclined, tx.do(command{Op: opTry, Args: []any{try, r.register(doingNothing), r.register(doingNothing)}}))
	tx.rollBack()
	r.expectStored(r.orderDB, loadPrice, 100)
}

// tryAndWriteShareARow rolls back an AT write and a TCC action on one row. Each statement also advances a column, as an
// ORM does with a version or a timestamp.
func tryAndWriteShareARow(tryFirst bool) func(*run) {
	return func(r *run) {
		moving := func(amount int) handler {
			return executing("UPDATE product SET stock = stock + ?, price = price + 1 WHERE id = ?", amount, r.id)
		}
		trying := func(s *session) error {
			return s.do(command{Op: opTry, Args: []any{r.register(moving(-5)), r.register(doingNothing), r.register(moving(5))}})
		}
		steps := inOrder(moving(-30), trying)
		if tryFirst {
			steps = inOrder(trying, moving(-30))
		}
		tx := r.begin()
		r.must(steps(tx.session))
		tx.ended = true
		r.mustFailWith(errDeclined, tx.do(endWith(errDeclined)))
		if tryFirst {
			r.must(r.awaitEnd(tx.xid))
		}
		r.expectStored(r.orderDB, loadStock, 100)
	}
}
