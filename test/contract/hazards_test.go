//go:build linux

package contract

import (
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/qiao-tx/qiao/tm"
)

const meantWork = "guarantees.md#only-the-work-that-you-meant-to-do"

var hazards = guarantee{"Only the work that you meant to do", []scenario{
	{name: "failover", states: meantWork, only: pattern{"event": {deadReplica}}, run: callsReachALiveReplica},
	{name: "rejected-call", states: meantWork, only: pattern{"event": {rejectedCall}}, run: rejectedCallCommitsNothing},
	{name: "repeated-call", states: meantWork, spansEvent: true, run: repeatedCallRollsBack},
	{name: "repeated-call-retried", states: meantWork, run: repeatedCallIsRetried},
	{name: "ignored-failure", states: meantWork, spansEvent: true, run: ignoredFailureAfterAWriteRollsBack},
	{name: "harmless-failure", states: meantWork, spansEvent: true, run: failureWithoutAWriteCommits},
	{name: "dropped-xid", states: meantWork, run: callWithoutItsXIDWritesNothing},
	{name: "failed-call", states: meantWork, run: failedCallIsAnError},
	{name: "call-without-middleware", states: meantWork, run: callOutsideOfTheTransactionIsRefused},
	{name: "fallback-page", states: meantWork, run: fallbackPageCommitsNothing},
	{name: "suspended-call", states: meantWork, only: goCaller, run: suspendedCallNeedsNoReceipt},
	{name: "retried-initiator", states: meantWork, only: pattern{"transport": {overTriple, overDubbo}}, run: retriedInitiatorCommitsOnce},
	{name: "guessed-xid", states: meantWork, only: goToGo, run: guessedXIDJoinsNothing},
	{name: "running-call", states: meantWork, run: runningCallRollsBack},
	{name: "lost-context", states: meantWork, run: writeWithoutTheContextFails},
	{name: "background-task", states: "guarantees.md#your-part", only: goCaller, run: commitWaitsForABackgroundTask},
}}

// taking returns a handler that takes stock.
func (r *run) taking() handler { return r.writing(executing(takeStock, r.id)) }

// beginOrder begins a transaction, and does the caller's half of an order.
func (r *run) beginOrder() *transaction {
	tx := r.begin()
	r.must(tx.exec(takeStock, r.id))
	return tx
}

// callsReachALiveReplica checks that a transaction does not turn the framework's failover off.
func callsReachALiveReplica(r *run) {
	outside := r.newRequest()
	inside := r.begin()
	r.must(callRepeatedly(outside, r.anyReplica()))
	if err := callRepeatedly(inside.request, r.anyReplica()); err != nil {
		r.must(fmt.Errorf("calls fail only inside of a transaction: %w", err))
	}
	inside.commit()
}

// callRepeatedly makes 30 calls, of which half would fail without a failover.
//
// A reply that arrives after its timeout, as in other scenarios, breaks one of dubbo-go's 16 connections to the live
// replica. dubbo-go keeps choosing that connection for some seconds, so a few calls may fail with getty's error.
func callRepeatedly(caller *request, url string) error {
	const tolerated = 6
	broken := 0
	for range 30 {
		_, err := caller.callOnce(url, doingNothing)
		if err != nil && strings.Contains(err.Error(), "session Already Closed") && broken < tolerated {
			broken++
		} else if err != nil {
			return err
		}
	}
	return nil
}

func rejectedCallCommitsNothing(r *run) {
	tx := r.beginOrder()
	r.expectOrder(tx.end(tx.callOverLimit()))
}

func repeatedCallRollsBack(r *run) {
	tx := r.beginOrder()
	runs := r.value(tx.callOnce(r.repeating, r.taking()))
	r.expect(runs >= 2, "the proxy did not repeat the call")
	r.awaitEvent()
	err := tx.end(nil)
	r.expectOrder(err)
	r.mustFailWith(tm.ErrMismatch, err)
}

func repeatedCallIsRetried(r *run) {
	request := r.newRequest()
	url := r.repeating
	r.must(request.transact("repeated", 1, func() error {
		_, err := request.callOnce(url, r.taking())
		url = r.replicaURL(0)
		return err
	}))
	r.expectStored(r.stockDB, loadStock, 70)
}

func ignoredFailureAfterAWriteRollsBack(r *run) {
	tx := r.beginOrder()
	r.mustFailWith(errDeclined, tx.call(inOrder(r.taking(), declining)))
	r.awaitEvent()
	err := tx.end(nil)
	r.expectStored(r.stockDB, loadStock, 100)
	r.expectOrder(err)
}

func failureWithoutAWriteCommits(r *run) {
	tx := r.begin()
	r.must(tx.order())
	r.awaitEvent()
	r.mustFailWith(errDeclined, tx.call(inOrder(r.reading(querying(new(atomic.Int64), loadPrice, r.id)), declining)))
	tx.commit()
	r.expectOrder(nil)
}

func callWithoutItsXIDWritesNothing(r *run) {
	r.awaitProxy(r.droppingXID)
	tx := r.beginOrder()
	_, err := tx.callOnce(r.droppingXID, r.taking())
	tx.rollBack()
	r.expectOrder(errDeclined)
	r.expect(err != nil, "the call succeeded without its transaction")
}

func runningCallRollsBack(r *run) {
	pause := newGate()
	defer pause.open()
	tx := r.beginOrder()
	r.must(tx.do(command{Op: opStartCall, URL: r.replicaURL(0), ID: r.register(inOrder(pause.after(r.taking()), declining))}))
	r.must(pause.awaitHandler())
	result := r.start(func() error { return tx.end(nil) })
	pause.open()
	r.expectOrder(result())
	r.expectStored(r.stockDB, loadStock, 100)
}

func writeWithoutTheContextFails(r *run) {
	tx := r.beginOrder()
	runs, err := tx.callOnce(r.replicaURL(0), within(opLoseContext, r.taking()))
	if runs == 0 {
		r.must(err)
	}
	tx.rollBack()
	r.expectOrder(errDeclined)
	r.expect(err != nil, "the write succeeded without its transaction")
}

func commitWaitsForABackgroundTask(r *run) {
	pause := newGate()
	defer pause.open()
	tx := r.beginOrder()
	r.must(tx.do(command{Op: opStartTask, ID: r.register(inOrder(pause.after(doingNothing), r.calling(r.taking())))}))
	result := r.start(func() error { return tx.end(nil) })
	pause.open()
	r.must(result())
	r.expectOrder(nil)
}
