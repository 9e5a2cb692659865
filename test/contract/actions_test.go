//go:build linux

package contract

import (
	"errors"
	"sync/atomic"
)

// This file has the scenarios about TCC actions. The services' action has no fence.

// trying returns a handler that calls an action with the given three functions.
func (r *run) trying(try, confirm, cancel handler) handler {
	return func(s *session) error {
		return s.do(command{Op: opTry, Args: []any{r.register(try), r.register(confirm), r.register(cancel)}})
	}
}

func failedRunInATryKeepsNothing(r *run) {
	tx := r.begin()
	try := inRun(inOrder(executing(cutPrice, r.id), declining))
	r.mustFailWith(errDeclined, r.trying(try, doingNothing, doingNothing)(tx.session))
	tx.rollBack()
	r.expectStored(r.orderDB, loadPrice, 100)
}

func failedRunBehindATryKeepsNothing(r *run) {
	var written atomic.Bool
	tx := r.begin()
	try := r.calling(inRun(inOrder(r.taking(), noting(&written), declining)))
	err := r.trying(try, doingNothing, doingNothing)(tx.session)
	r.expect(err != nil, "the try succeeded although its call failed")
	if !written.Load() {
		r.must(err)
	}
	tx.rollBack()
	r.expectStored(r.stockDB, loadStock, 100)
}

// noting returns a handler that records that it has run.
func noting(ran *atomic.Bool) handler {
	return func(*session) error {
		ran.Store(true)
		return nil
	}
}

// commitAfterAFailedTry places an order, lets ignore run a try that fails, and asks to commit. It returns the result of Run.
func (r *run) commitAfterAFailedTry(ignore func(tx *transaction, try handler)) error {
	var tried, confirmed, cancelled atomic.Bool
	tx := r.begin()
	r.must(tx.order())
	ignore(tx, r.trying(inOrder(noting(&tried), declining), noting(&confirmed), noting(&cancelled)))
	if !tried.Load() {
		r.must(errors.New("the try has not run"))
	}
	result := tx.end(nil)
	r.must(r.awaitEnd(tx.xid))
	r.expect(cancelled.Load() && !confirmed.Load(), "confirmed: %t, cancelled: %t", confirmed.Load(), cancelled.Load())
	r.expectOrder(result)
	return result
}

func ignoredTryIsCancelled(r *run) {
	r.must(r.commitAfterAFailedTry(func(tx *transaction, try handler) { r.mustFailWith(errDeclined, try(tx.session)) }))
}

func tryThatAHandlerIgnoresIsCancelled(r *run) {
	r.must(r.commitAfterAFailedTry(func(tx *transaction, try handler) { r.must(tx.call(ignoringFailure(try))) }))
}

// tryOfAnIgnoredCallIsCancelled also accepts a rollback, because a failed call has left a branch.
func tryOfAnIgnoredCallIsCancelled(r *run) {
	_ = r.commitAfterAFailedTry(func(tx *transaction, try handler) { r.mustFailWith(errDeclined, tx.call(try)) })
}

func confirmIsRepeatedAfterAFailedCall(r *run) {
	var failed atomic.Bool
	confirm := r.calling(func(s *session) error {
		if !failed.Swap(true) {
			return errDeclined
		}
		return s.exec("UPDATE product SET price = 70 WHERE id = ?", r.id)
	})
	tx := r.begin()
	r.must(r.trying(doingNothing, confirm, doingNothing)(tx.session))
	tx.commit()
	r.must(r.awaitEnd(tx.xid))
	r.expectStored(r.stockDB, loadPrice, 70)
}

// cancelUndoesNoFailedWrite has a try whose statement breaks a constraint.
func cancelUndoesNoFailedWrite(r *run) {
	try := executing("UPDATE product SET stock = stock - 30, code = NULL WHERE id = ?", r.id)
	cancel := executing("UPDATE product SET stock = stock + 30 WHERE id = ?", r.id)
	tx := r.begin()
	r.expect(r.trying(try, doingNothing, cancel)(tx.session) != nil, "the try succeeded")
	tx.rollBack()
	r.expectStored(r.orderDB, loadStock, 100)
}

// tryAndWriteShareARow rolls back an AT write and a TCC action on one row. Each statement also advances a column, as an
// ORM does with a version or a timestamp.
func tryAndWriteShareARow(tryFirst bool) func(*run) {
	return func(r *run) {
		moving := func(amount int) handler {
			return executing("UPDATE product SET stock = stock + ?, price = price + 1 WHERE id = ?", amount, r.id)
		}
		try := r.trying(within(opAllowLocal, moving(-5)), doingNothing, within(opAllowLocal, moving(5)))
		steps := inOrder(moving(-30), try)
		if tryFirst {
			steps = inOrder(try, moving(-30))
		}
		tx := r.begin()
		r.must(steps(tx.session))
		tx.rollBack()
		r.expectStored(r.orderDB, loadStock, 100)
	}
}
