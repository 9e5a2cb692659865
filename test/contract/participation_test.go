//go:build linux

package contract

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file has the scenarios in which a call must count only if it took part, and only once.

// failedCallIsAnError matters most over Triple, where Java sends its exception in the place of the reply, a string.
func failedCallIsAnError(r *run) {
	outside, inside := r.newRequest(), r.begin()
	_, err := outside.callOnce(r.replicaURL(0), declining)
	r.mustFailWith(errDeclined, err)
	r.must(outside.call(doingNothing)) // the caller has not panicked
	r.mustFailWith(errDeclined, inside.call(declining))
	inside.rollBack()
}

// awaitProxy waits until a call works through a proxy, which may have lost its connections in the event.
func (r *run) awaitProxy(url string) {
	request := r.newRequest()
	r.must(eventually(func() error { return request.callAt(url, doingNothing) }))
}

// callOutsideOfTheTransactionIsRefused cannot expect a rollback of the callee's own transaction, which has committed.
func callOutsideOfTheTransactionIsRefused(r *run) {
	r.awaitProxy(r.hiding)
	tx := r.beginOrder()
	_, err := tx.callOnce(r.hiding, inRun(r.taking()))
	r.expect(tx.end(nil) != nil, "the transaction has committed, although a call did not take part")
	r.expectStored(r.orderDB, loadStock, 100)
	r.mustFailWith(carry.ErrNoReceipt, err)
}

// fallbackPageCommitsNothing gets a success without work or receipt from a route that has worked before.
func fallbackPageCommitsNothing(r *run) {
	r.awaitProxy(r.sometimesHiding)
	earlier := r.begin()
	r.must(earlier.callAt(r.sometimesHiding, r.taking()))
	earlier.rollBack()

	r.hidden.Store(true)
	defer r.hidden.Store(false)
	tx := r.beginOrder()
	_, err := tx.callOnce(r.sometimesHiding, doingNothing)
	r.expect(tx.end(nil) != nil, "the transaction has committed, although a call did not take part")
	r.expectOrder(errDeclined)
	r.mustFailWith(carry.ErrNoReceipt, err)
}

func suspendedCallNeedsNoReceipt(r *run) {
	r.awaitProxy(r.hiding)
	tx := r.beginOrder()
	r.must(tx.block(command{Op: opSuspend}, func(*session) error { return tx.callAt(r.hiding, inRun(r.taking())) }))
	tx.commit()
	r.expectOrder(nil)
}

// retriedInitiatorCommitsOnce keeps the handler's transaction open until Dubbo's consumer has timed out and called again.
func retriedInitiatorCommitsOnce(r *run) {
	var attempts, commits atomic.Int64
	var running sync.RWMutex // each attempt holds it for reading
	retry := newGate()
	awaitRetry := func(*session) error { return retry.awaitHandler() }
	url := r.anyReplica()
	if r.event == deadReplica { // Dubbo would spend its retries on that replica
		url = r.replicaURL(0)
	}
	runs, err := r.newRequest().callOnce(url, within(opIgnoreCancel, func(s *session) error {
		running.RLock()
		defer running.RUnlock()
		if attempts.Add(1) > 1 {
			retry.reach()
		}
		err := inRun(inOrder(r.taking(), awaitRetry))(s)
		commits.Add(ifCommitted(err, 1))
		return err
	}))
	running.Lock()
	defer running.Unlock()
	if runs < 2 || commits.Load() == 0 {
		r.must(fmt.Errorf("%d attempts ran, and %d committed; the call returned: %v", runs, commits.Load(), err))
	}
	r.expectStored(r.stockDB, loadStock, 70)
}

// guessedXIDJoinsNothing pays with the numbers around a known XID, while another customer's transaction is open. The
// rollback of that transaction must not undo a payment that has succeeded.
func guessedXIDJoinsNothing(r *run) {
	known := r.begin()
	known.commit()
	victim := r.begin()
	address, id, err := xid.Parse(known.xid)
	r.must(err)
	stranger := r.newRequest()
	paid := int64(0)
	for _, distance := range []int64{-1, 1, 2, 3} {
		runs, err := stranger.callForged(xid.New(address, id+distance), xid.TypeAT, inRun(r.writing(executing(cutPrice, r.id))))
		if runs == 0 {
			r.must(err)
		}
		paid += ifCommitted(err, 30)
	}
	victim.rollBack()
	r.expectStored(r.stockDB, loadPrice, 100-paid)
}
