//go:build linux

package contract

import (
	"errors"
	"sync/atomic"
)

// goWithSeata leaves out the event after which the callee has only one replica.
var goWithSeata = pattern{"coordinator": {seataServer}, "caller": {inGo}, "callee": {inGo}, "event": {noEvent, rejectedCall, rollingRestart, kill}}

// lateWriteIsNotKept loads a row at the first replica, and changes it at the given one. The rollback overtakes the
// registration of that change, as it can after a call has timed out.
func lateWriteIsNotKept(replica int) func(*run) {
	return func(r *run) {
		tx := r.begin()
		r.must(tx.callAt(r.replicaURL(0), querying(new(atomic.Int64), loadPrice, r.id)))

		// A gap lock delays new branches inside Seata's server, after it has checked the transaction's status.
		delay, err := r.seataDB.plain.Begin()
		r.must(err)
		defer delay.Rollback()
		_, err = delay.Exec("SELECT 1 FROM branch_table WHERE branch_id = 9223372036854775807 FOR UPDATE")
		r.must(err)
		written := make(chan error, 1)
		r.must(tx.do(command{Op: opStartCall, URL: r.replicaURL(replica), ID: r.register(within(opIgnoreCancel, func(s *session) error {
			written <- s.exec(cutPrice, r.id)
			return nil
		}))}))
		r.must(eventually(func() error {
			const inserts = "SELECT count(*) FROM information_schema.processlist WHERE db = database() AND info LIKE 'insert into branch_table%'"
			if n, err := r.seataDB.query(inserts); n == 0 {
				return errors.Join(errors.New("no registration is waiting"), err)
			}
			return nil
		}))

		tx.rollBack()
		r.must(delay.Rollback())
		<-written
		r.expectStored(r.stockDB, loadPrice, 100)
	}
}
