package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// initialBalance is the initial balance of every row and account.
const initialBalance = 1_000

// database simulates a resource manager in AT mode. It has rows, an undo log, and local transactions that lock the row
// that they change.
type database struct {
	process
	rows []int64
	undo map[int64]undoRecord
	// defence marks the branches that were rolled back before their local commit. If that commit still arrives, it must
	// fail.
	defence map[int64]bool
	// dirty marks the branches whose row was later changed by a foreign write, a write outside all global transactions.
	// foreign is the total amount of those writes.
	dirty   map[int64]bool
	foreign int64
	// locked marks the rows that an open local transaction has locked. A crash releases them.
	locked map[int]bool
	// statements lists the running statements that are modeled by type statement.
	statements []*statement
	// history lists all local commits in order.
	history []localCommit
}

// undoRecord is one undo record, with the row's values before and after the branch.
type undoRecord struct {
	row           int
	before, after int64
	// byAmount marks the change of a counter, a column that is only added to or
	// subtracted from. It is undone by reversing the amount instead of restoring the
	// before image.
	byAmount bool
}

func newDatabase(w *world, index int) *database {
	d := &database{
		process: newProcess(w, fmt.Sprintf("jdbc:mysql://db%d:3306/bank", index)),
		undo:    make(map[int64]undoRecord), defence: make(map[int64]bool),
		dirty: make(map[int64]bool), locked: make(map[int]bool),
	}
	for range w.plan.Rows {
		d.rows = append(d.rows, initialBalance)
	}
	return d
}

func (d *database) crash() {
	d.process.crash()
	clear(d.locked)
	for _, s := range d.statements {
		s.release(protocol.ReleaseConnection) // The gateway does this when a connection ends.
	}
	d.statements = nil
}

// maxLockTries limits the attempts of a statement that runs into locks.
const maxLockTries = 6

// work implements participant. It changes a row by delta, as one of four kinds of
// client would. The parameters of the simulated run (w.plan) select the kind:
//   - loadAndSave reads the row and then overwrites it, and the coordinator checks for a lost update.
//   - execute first reserves the row in the coordinator's lock queue, as Qiao's SDK does by default.
//   - executeAsJava polls for the lock, and is used in the rush, the final phase of contention without faults.
//   - runWithoutReserving only registers its branch.
func (d *database) work(in scope, row int, delta int64, done func(bool)) {
	// Parallel transactions do not use loadAndSave, because two of their calls could overwrite each other, as they
	// would in plain SQL.
	if in.qiao && d.w.plan.ReadMemory > 0 && d.w.rush == nil && !d.w.callsInParallel(in.xid) {
		d.loadAndSave(in.xid, row, delta, done)
		return
	}
	if in.qiao && d.w.plan.Reserves {
		d.execute(in, row, delta, done)
		return
	}
	if d.w.rush != nil {
		d.executeAsJava(in.xid, row, delta, done)
		return
	}
	d.runWithoutReserving(in, row, delta, maxLockTries, done)
}

// callsInParallel reports whether the client of a transaction calls its services concurrently.
func (w *world) callsInParallel(xid string) bool {
	return slices.ContainsFunc(w.transactions, func(t *transaction) bool { return t.xid == xid && t.parallel })
}

// runWithoutReserving implements work for clients that do not reserve rows, such as Seata's. Each attempt is one
// local transaction, which ends with the branch registration and the local commit. A lock conflict leads to another
// attempt.
func (d *database) runWithoutReserving(in scope, row int, delta int64, tries int, done func(bool)) {
	if tries == 0 {
		done(false)
		return
	}
	retry := func() {
		wait := d.w.between(20*time.Millisecond, 300*time.Millisecond)
		d.w.after(wait, d.unlessCrashed(func() { d.runWithoutReserving(in, row, delta, tries-1, done) }))
	}
	if d.locked[row] {
		retry()
		return
	}
	if d.w.chance(0.2) {
		d.checkLocks(in.xid, row)
	}

	d.locked[row] = true
	before := d.rows[row]
	m := &protocol.BranchRegister{XID: in.xid, Type: protocol.TypeAT, ResourceID: d.name, LockKey: lockKey(row)}
	e := ext.Register{Wait: d.lockWait()}
	if d.isDebit(delta) {
		e.Shared = len(m.LockKey) // Shared is the length of the lock key's prefix that needs only shared locks.
	}
	d.registerWith(e, m, func(r *protocol.BranchRegisterResult) {
		failed := r == nil || r.Code != protocol.ResultSuccess
		lockConflict := r != nil && r.Exception == protocol.ExceptionLockKeyConflict
		switch {
		case failed && !lockConflict:
			d.locked[row] = false
			done(false)
		case failed:
			d.locked[row] = false
			retry()
		case d.w.chance(0.05):
			// The local transaction fails, or its COMMIT takes effect but gets no response. Java clients report both as
			// a failure.
			d.locked[row] = false
			if r.BranchID%2 == 0 { // The COMMIT takes effect in about half of the cases.
				d.commitLocally(row, before, delta, r.BranchID, d.isDebit(delta))
			}
			d.reportFailed(m, r.BranchID)
			done(false)
		default:
			d.w.after(d.w.between(0, 5*time.Millisecond), d.unlessCrashed(func() {
				done(d.commitLocally(row, before, delta, r.BranchID, d.isDebit(delta)))
			}))
		}
	})
}

// checkLocks sends a lock query for a row or its whole table. It ignores the result, because the purpose is to let the
// checker verify the response.
func (d *database) checkLocks(xid string, row int) {
	m := &protocol.GlobalLockQuery{XID: xid, ResourceID: d.name, Type: protocol.TypeAT, LockKey: lockKey(row)}
	r := request{from: d.caller(), message: m}
	switch d.w.rng.IntN(3) {
	case 0:
		e := ext.CheckTables{Tables: []string{"account"}}
		m.LockKey = e.LockKey()
		r.head = e.Head()
	case 1:
		r.head = ext.CheckRows{Wait: d.lockWait()}.Head()
	}
	d.query(r, func(bool) {})
}

func (d *database) lockWait() ext.Millis {
	return ext.Millis{N: d.w.plan.LockWait.Milliseconds(), Valid: d.w.plan.LockWait > 0}
}

// isDebit reports whether a change is a counter's debit, which takes a shared lock and is undone by its amount.
func (d *database) isDebit(delta int64) bool { return d.w.plan.Counters && delta < 0 }

// checkPending checks that a branch does not build on another transaction's change that may still be undone. The
// exception is two changes of a counter in the same direction. A credit can therefore not be spent before it commits.
func (d *database) checkPending(row int, delta, branchID int64, byAmount bool) {
	for _, id := range slices.Sorted(maps.Keys(d.undo)) {
		u := d.undo[id]
		x := d.w.checker.ids[id]
		if u.row != row || x == d.w.checker.ids[branchID] {
			continue
		}
		sameDirection := (delta < 0) == (u.after < u.before)
		if byAmount && u.byAmount && sameDirection {
			continue
		}
		if r := d.w.checker.records[x]; r != nil && r.decision != commit && !r.state.Finished() {
			d.w.violate("I5", "%s: branch %d changes row %d over the pending branch %d", d.name, branchID, row, id)
		}
	}
}

// commitLocally commits a branch's local transaction: it writes the row and the undo record. It returns false if the
// branch has already been rolled back.
func (d *database) commitLocally(row int, before, delta, branchID int64, byAmount bool) bool {
	d.locked[row] = false
	if d.defence[branchID] {
		return false
	}
	if d.ended[branchID] != undecided {
		d.w.violate("I5", "%s: branch %d commits locally after its phase two", d.name, branchID)
	}
	d.checkPending(row, delta, branchID, byAmount)
	d.undo[branchID] = undoRecord{row: row, before: before, after: before + delta, byAmount: byAmount}
	d.rows[row] = before + delta
	d.history = append(d.history, localCommit{row, branchID})
	d.w.logf("%s: branch %d: row %d from %d to %d", d.name, branchID, row, before, before+delta)
	return true
}

func (d *database) handlePhaseTwo(m protocol.Message) protocol.Message {
	o, decided := orderOf(m)
	if d.w.injectFault(invalidResponse, d.w.plan.Nonsense) {
		return d.randomInvalidResponse(o, decided)
	}
	if decided == rollback {
		if err := d.rollBack(o.BranchID); err != nil {
			status := retryableStatus(rollback)
			if errors.Is(err, errDirty) {
				status = protocol.BranchPhaseTwoRollbackFailedUnretryable
			}
			return phaseTwoResponse(o, rollback, status, err.Error())
		}
	}
	delete(d.undo, o.BranchID)
	d.end(o, decided)
	return phaseTwoResponse(o, decided, successStatus(decided), "")
}

var (
	errDirty = errors.New("the row was changed since")
	errBusy  = errors.New("a local transaction has locked the row")
)

// rollBack undoes a branch. It restores the before image if the row still has the after image. For a counter, it
// reverses the amount instead.
func (d *database) rollBack(branchID int64) error {
	u, ok := d.undo[branchID]
	switch {
	case !ok:
		d.defence[branchID] = true
		return nil
	case d.locked[u.row]:
		return errBusy
	case u.byAmount:
		d.rows[u.row] += u.before - u.after
		return nil
	case d.rows[u.row] != u.after:
		if d.dirty[branchID] {
			return errDirty
		}
		// No foreign write explains the change, so another global transaction has
		// overwritten the row.
		d.w.violate("I5", "%s: branch %d left %d in row %d, now it is %d",
			d.name, branchID, u.after, u.row, d.rows[u.row])
		return errDirty
	}
	d.rows[u.row] = u.before
	return nil
}

// writeForeign changes a row outside of all global transactions.
func (d *database) writeForeign() {
	row := d.w.rng.IntN(len(d.rows))
	if !d.up || d.locked[row] {
		return
	}
	d.rows[row] += 10_000
	d.foreign += 10_000
	d.w.logf("%s: somebody writes row %d", d.name, row)
	for id, u := range d.undo {
		if u.row == row {
			d.dirty[id] = true
		}
	}
}

// balance implements participant. It excludes foreign writes, and the changes of branches that wait for an operator.
func (d *database) balance() int64 {
	sum := -d.foreign
	for id, u := range d.undo {
		if d.w.checker.waitsForOperator(id) {
			sum -= u.after - u.before
		}
	}
	for _, v := range d.rows {
		sum += v
	}
	return sum
}

func (d *database) unfinished() []string {
	var left []string
	for _, s := range d.statements {
		left = append(left, fmt.Sprintf("%s: a statement of %q waits for %s", d.name, s.xid, s.allRows()))
	}
	for _, id := range slices.Sorted(maps.Keys(d.undo)) {
		if d.w.checker.waitsForOperator(id) {
			continue
		}
		left = append(left, fmt.Sprintf("%s: undo record of branch %d", d.name, id))
	}
	return left
}
