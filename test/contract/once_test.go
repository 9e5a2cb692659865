//go:build linux

package contract

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao"
)

// beginOnce is like beginAt, for a transaction that runs once for the attempt's key.
func (r *run) beginOnce(caller *process, timeout time.Duration) *transaction {
	return r.beginWith(caller, r.once(timeout))
}

func (r *run) once(timeout time.Duration) command {
	return command{Op: opOnce, Name: "order", Key: fmt.Sprint("order-", r.id), TimeoutMillis: timeout.Milliseconds()}
}

// repeatOrder places the order of beginOnce until a call succeeds, as the manual advises. It reports whether its function ran.
func (r *run) repeatOrder() (result func() (ran bool, err error)) {
	request := r.newRequest()
	var ran atomic.Bool
	order := func(*session) error {
		ran.Store(true)
		return (&transaction{request: request, run: r}).order()
	}
	wait := r.start(func() error {
		return eventually(func() error { return request.block(r.once(orderTimeout), order) })
	})
	return func() (bool, error) {
		err := wait()
		return ran.Load(), err
	}
}

// repeatedOrderIsPlacedOnce repeats an order while the first attempt is open. That attempt then ends with cause.
func repeatedOrderIsPlacedOnce(cause error) func(*run) {
	return func(r *run) {
		first := r.beginOnce(r.initiator, longTimeout)
		r.must(first.order())
		r.awaitEvent()
		repeated := r.repeatOrder()
		firstErr := first.end(cause)
		ran, err := repeated()
		r.must(err)
		r.expect(firstErr != nil || !ran, "the function ran again, although the first attempt has committed")
		r.expectOrder(nil)
	}
}

func keyOfAnotherRequestIsRefused(r *run) {
	request := r.newRequest()
	place := func(fingerprint string) error {
		begin := r.once(orderTimeout)
		begin.Fingerprint = fingerprint
		return request.block(begin, func(*session) error { return (&transaction{request: request, run: r}).order() })
	}
	r.must(place("a lamp"))
	r.mustFailWith(qiao.ErrKeyReused, place("a chair"))
	r.must(place("a lamp"))
	r.expectOrder(nil)
}

func keyOfADeadCallerIsFreed(r *run) {
	caller := launch(r.t, r.caller, r.initiator.config)
	defer caller.Kill()
	caller.awaitReady()
	r.must(r.beginOnce(caller, orderTimeout).order())
	repeated := r.repeatOrder()
	caller.Kill()
	ran, err := repeated()
	r.must(err)
	r.expect(ran, "the result of a transaction that never committed was returned")
	r.expectOrder(nil)
}
