//go:build linux

package contract

import (
	"errors"
	"sync/atomic"

	"github.com/qiao-tx/qiao/tm"
)

const (
	isolation       = "guarantees.md#isolation"
	lockPrice       = loadPrice + " FOR UPDATE"
	lockedDecisions = "reads.md#decisions-that-need-a-lock"
	lockFailures    = "reads.md#when-a-transaction-fails"
)

var withXA = pattern{"callee": {inGo}, "database": {mariaDB, mySQL, postgreSQL}}

var locks = guarantee{"Writers take turns", []scenario{
	{name: "write-after-commit", states: isolation, spansEvent: true, run: writerWaits(nil)},
	{name: "write-after-rollback", states: isolation, spansEvent: true, run: writerWaits(errDeclined)},
	{name: "guarded-debit-after-commit", states: isolation, spansEvent: true, run: guardedDebit(nil)},
	{name: "guarded-debit-after-rollback", states: isolation, spansEvent: true, run: guardedDebit(errDeclined)},
	{name: "lock-wait-ends", states: lockFailures, run: waitForAnOpenTransactionEnds},
	{name: "full-pool", states: isolation, only: pattern{"callee": {inGo}, "style": {limitedPool}}, run: waitersLeaveTheHolderAConnection},
	{name: "locking-read", states: "reads.md#repeatable-reads", spansEvent: true, run: lockingReadStaysTrue},
	{name: "locked-save", states: lockedDecisions, run: lockingReadProtectsALaterSave},
	{name: "locked-audit", states: lockedDecisions, run: lockedAuditAddsUp},
	{name: "xa-commit", states: isolation, only: withXA, spansEvent: true, run: xaHidesItsWrite(nil)},
	{name: "xa-own-writes", states: isolation, only: withXA, run: xaFunctionSeesItsWrites},
	{name: "xa-own-writes-in-handler", states: isolation, only: withXA, run: xaHandlerSeesItsWrites},
	{name: "xa-rollback", states: isolation, only: withXA, spansEvent: true, run: xaHidesItsWrite(errDeclined)},
	{name: "tcc-commit", states: isolation, only: goCallee, spansEvent: true, run: tccFollowsTheDecision(nil)},
	{name: "tcc-rollback", states: isolation, only: goCallee, spansEvent: true, run: tccFollowsTheDecision(errDeclined)},
}}

// decide commits the transaction if outcome is nil, and else rolls it back.
func (tx *transaction) decide(outcome error) {
	if outcome == nil {
		tx.commit()
	} else {
		tx.rollBack()
	}
}

// startWriter runs a statement in a new transaction, which commits as soon as the statement has succeeded.
func (r *run) startWriter(statement string, args ...any) (result func() error) {
	tx := r.begin()
	return r.start(func() error { return tx.end(tx.write(statement, args...)) })
}

func writerWaits(outcome error) func(*run) {
	return func(r *run) {
		holder := r.begin()
		r.must(holder.write(cutPrice, r.id))
		r.awaitEvent()
		writer := r.startWriter("UPDATE product SET price = price + 1 WHERE id = ?", r.id)
		holder.decide(outcome)
		r.expectStored(r.stockDB, loadPrice, 100-ifCommitted(outcome, 30)+ifCommitted(writer(), 1))
		r.must(writer())
	}
}

// guardedDebit takes 80 pieces, which are in stock only if the holder of 30 rolls back.
func guardedDebit(outcome error) func(*run) {
	return func(r *run) {
		holder := r.begin()
		r.must(holder.write(takeStock, r.id))
		r.awaitEvent()
		debit := r.startWriter("UPDATE product SET stock = stock - 80 WHERE id = ? AND stock >= 80", r.id)
		holder.decide(outcome)
		r.must(debit())
		r.expectStored(r.stockDB, loadStock, map[error]int64{nil: 70, errDeclined: 20}[outcome])
	}
}

func waitForAnOpenTransactionEnds(r *run) {
	holder := r.begin()
	r.must(holder.write(cutPrice, r.id))
	r.mustFailWith(tm.ErrLockConflict, r.startWriter(cutPrice, r.id)())
	holder.commit()
	r.expectStored(r.stockDB, loadPrice, 70)
}

func waitersLeaveTheHolderAConnection(r *run) {
	holder := r.begin()
	r.must(holder.callAt(r.replicaURL(0), r.taking()))
	var waiters []func() error
	for range poolSize {
		tx := r.begin()
		waiters = append(waiters, r.start(func() error { return tx.save(executing(takeStock, r.id)) }))
	}
	failures := holder.save(executing(takeStock, r.id))
	want := 100 - ifCommitted(failures, 60)
	for _, result := range waiters {
		want -= ifCommitted(result(), 30)
		failures = errors.Join(failures, result())
	}
	r.expectStored(r.stockDB, loadStock, want)
	r.must(failures)
}

func lockingReadStaysTrue(r *run) {
	var price atomic.Int64
	reader := r.begin()
	r.must(reader.call(r.writing(querying(&price, lockPrice, r.id))))
	r.awaitEvent()
	writer := r.startWriter(cutPrice, r.id)
	r.expectStored(r.stockDB, loadPrice, price.Load())
	reader.commit()
	r.must(writer())
	r.expectStored(r.stockDB, loadPrice, 70)
}

// lockingReadProtectsALaterSave saves a value in the handler that has read it with FOR UPDATE, beside a rollback.
func lockingReadProtectsALaterSave(r *run) {
	holder := r.begin()
	r.must(holder.write(takeStock, r.id))
	tx := r.begin()
	saved := r.start(func() error { return tx.save(r.lockAndRestock()) })
	holder.rollBack()
	r.must(saved())
	r.expectStored(r.stockDB, loadStock, 110)
}

// lockedAuditAddsUp reads a row in each database while a transfer between them is under way.
func lockedAuditAddsUp(r *run) {
	audit := r.begin()
	first := r.value(audit.query(lockPrice, r.id))
	tx := r.begin()
	transfer := r.start(func() error {
		if err := tx.exec("UPDATE product SET price = price + 30 WHERE id = ?", r.id); err != nil {
			return tx.end(err)
		}
		return tx.end(tx.write(cutPrice, r.id))
	})
	var second atomic.Int64
	r.must(audit.call(r.writing(querying(&second, lockPrice, r.id))))
	audit.commit()
	r.expectRead(first+second.Load(), 200)
	r.must(transfer())
}

func xaHidesItsWrite(outcome error) func(*run) {
	return func(r *run) {
		r.addProducts(r.xaDB, 0, 1)
		tx := r.beginOrder()
		r.must(tx.call(within(opXA, executing(takeStock, r.id))))
		r.awaitEvent()
		r.expectStored(r.xaDB, loadStock, 100)
		tx.decide(outcome)
		r.must(r.awaitEnd(tx.xid))
		r.expectStored(r.xaDB, loadStock+" FOR UPDATE", 100-ifCommitted(outcome, 30))
		r.expectStored(r.orderDB, loadStock, 100-ifCommitted(outcome, 30))
	}
}

// insertingAndChanging returns a handler that inserts the product under XA, takes stock, and stores the stock that it then reads.
func (r *run) insertingAndChanging(stock *atomic.Int64) handler {
	insert := executing("INSERT INTO product (id, code, shelf) VALUES (?, ?, ?)", r.id, r.id, r.id)
	return within(opXA, inOrder(insert, executing(takeStock, r.id), querying(stock, loadStock, r.id)))
}

func xaFunctionSeesItsWrites(r *run) {
	var stock atomic.Int64
	var x atomic.Value
	noteXID := func(s *session) error {
		x.Store(s.xid)
		return nil
	}
	r.must(r.newRequest().call(inRun(inOrder(noteXID, r.insertingAndChanging(&stock)))))
	r.expectRead(stock.Load(), 70)
	r.must(r.awaitEnd(x.Load().(string)))
	r.expectStored(r.xaDB, loadStock, 70)
}

func xaHandlerSeesItsWrites(r *run) {
	var stock atomic.Int64
	tx := r.begin()
	r.must(tx.call(r.insertingAndChanging(&stock)))
	r.expectRead(stock.Load(), 70)
	tx.commit()
	r.must(r.awaitEnd(tx.xid))
	r.expectStored(r.xaDB, loadStock, 70)
}

func tccFollowsTheDecision(outcome error) func(*run) {
	return func(r *run) {
		var tried, confirmed, cancelled, failedOnce atomic.Bool
		setting := func(done *atomic.Bool) handler {
			return func(*session) error {
				if tried.Load() && !failedOnce.Swap(true) {
					return errors.New("the coordinator must repeat its decision")
				}
				done.Store(true)
				return nil
			}
		}
		tx := r.beginOrder()
		r.must(tx.call(r.trying(setting(&tried), setting(&confirmed), setting(&cancelled))))
		r.awaitEvent()
		tx.decide(outcome)
		r.must(r.awaitEnd(tx.xid))
		r.expect(confirmed.Load() == (outcome == nil) && cancelled.Load() == (outcome != nil),
			"confirmed: %t, cancelled: %t", confirmed.Load(), cancelled.Load())
		r.expectStored(r.orderDB, loadStock, 100-ifCommitted(outcome, 30))
	}
}
