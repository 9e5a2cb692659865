package sim

import "slices"

// This file checks invariant I17: a transaction with repeatable reads commits only if no other transaction has committed
// a change to one of its rows that it has not seen.

// localCommit records that a branch has changed a row of a database.
type localCommit struct {
	row    int
	branch int64
}

// hasRepeatableReads reports whether the transaction asks for that level.
func (t *transaction) hasRepeatableReads() bool {
	return t.w.plan.ReadMemory > 0 && t.qiao && !t.saga && !t.parallel && t.w.rush == nil && t.number%2 == 0
}

func (w *world) isRepeatable(xid string) bool {
	return slices.ContainsFunc(w.transactions, func(t *transaction) bool { return t.xid == xid && t.repeatable })
}

// checkRepeatable is called when the commit of r has become durable.
func (t *checker) checkRepeatable(r *record) {
	for _, read := range r.repeatableReads {
		t.w.reach("a repeatable read commits")
		for _, unseen := range read.d.history[read.seen:] {
			writer := t.ids[unseen.branch]
			if unseen.row == read.row && writer != read.xid && t.records[writer].decision == commit {
				t.w.violate("I17", "%s has committed, although %s had changed row %d of %s since its read", read.xid, writer, read.row, read.d.name)
			}
		}
	}
}
