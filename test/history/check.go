package history

import (
	"fmt"
	"maps"
	"slices"
)

// This file looks for isolation anomalies in a History: the steps that the clients
// of a test recorded, and the final contents of the databases. A row is either a
// list or an account. A step appends a unique number to a list, reads a list, or
// pays an amount into or out of an account. If a list ends as [3 7], the writer of 3
// must have been decided before 7 was appended. The checks collect such constraints
// in an order graph, where a cycle is an anomaly.
//
// There are four kinds of read. A plain read is an ordinary SELECT. A locked read
// is a SELECT FOR UPDATE. A kept read is a locked read whose row stays locked until
// the reader's global transaction ends. A checked read is an ordinary SELECT under the default settings.

// Check returns every anomaly in h. It assumes that global transactions lock the rows they change until they end, and
// checks these properties:
//
//   - No change is lost or applied twice, and each transaction takes effect completely or not at all.
//   - After a transaction has changed a row, no other transaction changes it until the first is decided.
//   - An account may have several pending credits, or several pending debits, but not both at once.
//   - A plain read returns committed data, and possibly the changes of one open transaction.
//   - A locked or checked read returns only data that was committed before the read returned.
//   - A query of several lists returns all of a transaction's appends to them, or none.
//   - Transactions whose reads are all of kind [KeptRead] are strictly serializable.
func Check(h History) []Anomaly {
	c := &checker{history: h, writers: map[int64]stepRef{}}
	if !c.index() {
		return c.anomalies
	}
	c.checkOutcomes()
	c.checkLists()
	c.checkBalances()
	c.checkOppositePayments()
	c.checkReads()
	c.anomalies = append(c.anomalies, c.order.cycles(h.Transactions)...)
	return c.anomalies
}

// stepRef identifies a step by its indexes in History.Transactions and Transaction.Steps. It usually refers to an
// append, but is also used for reads and payments.
type stepRef struct{ transaction, step int }

// checker holds the state of one call of Check.
type checker struct {
	history History
	// writers maps each number to the step that appended it.
	writers map[int64]stepRef
	// committed records whether each transaction took effect, by index.
	committed []bool
	// positions maps each number in a final list to its index in that list.
	positions map[int64]int
	order     orderGraph
	anomalies []Anomaly
}

func (c *checker) report(name, text string, args ...any) {
	c.anomalies = append(c.anomalies, Anomaly{name, fmt.Sprintf(text, args...)})
}

func (c *checker) transaction(i int) *Transaction { return &c.history.Transactions[i] }

// index fills in writers and positions. It returns false if a number is duplicated or has no matching append, in which
// case Check stops.
func (c *checker) index() bool {
	for i, t := range c.history.Transactions {
		for j, s := range t.Steps {
			if s.Kind != Append {
				continue
			}
			if other, twice := c.writers[s.Number]; twice {
				c.report(WrongHistory, "transactions %d and %d both append %d", c.transaction(other.transaction).ID, t.ID, s.Number)
			}
			c.writers[s.Number] = stepRef{i, j}
		}
	}
	c.positions = map[int64]int{}
	for _, row := range slices.Sorted(maps.Keys(c.history.Lists)) {
		for at, number := range c.history.Lists[row] {
			w, known := c.writers[number]
			_, twice := c.positions[number]
			switch {
			case !known || c.step(w).Row != row:
				c.report(WrongHistory, "%s ends with %d in it, which no transaction appended there", row, number)
			case twice:
				c.report(DoubledAppend, "%d of transaction %d is in %s twice: %v", number, c.transaction(w.transaction).ID, row, c.history.Lists[row])
			}
			c.positions[number] = at
		}
	}
	return len(c.anomalies) == 0
}

func (c *checker) step(w stepRef) *Step { return &c.transaction(w.transaction).Steps[w.step] }

// checkOutcomes determines which transactions took effect. It reports each transaction whose appends contradict the
// outcome that its client received. If the client received no outcome, the final lists show whether the transaction
// committed.
func (c *checker) checkOutcomes() {
	c.committed = make([]bool, len(c.history.Transactions))
	for i, t := range c.history.Transactions {
		var present, missing []int64
		pays := false
		for _, s := range t.Steps {
			pays = pays || s.Kind == Pay
			if s.Kind != Append {
				continue
			}
			if _, ok := c.positions[s.Number]; ok {
				present = append(present, s.Number)
			} else {
				missing = append(missing, s.Number)
			}
		}
		switch {
		case t.Outcome == Committed && len(missing) > 0:
			c.report(LostAppend, "transaction %d was committed, and %v of it are missing", t.ID, missing)
		case t.Outcome == RolledBack && len(present) > 0:
			c.report(Survivor, "transaction %d was rolled back, and %v of it are still there", t.ID, present)
		case len(present) > 0 && len(missing) > 0:
			c.report(HalfApplied, "%v of transaction %d are there, %v are missing", present, t.ID, missing)
		case t.Outcome == Unknown && pays && len(present)+len(missing) == 0:
			c.report(WrongHistory, "whether transaction %d paid cannot be told: it appends nothing", t.ID)
		}
		c.committed[i] = t.Outcome == Committed || len(present) > 0
	}
	c.order = newOrderGraph(c.history.Transactions, c.committed)
}

// checkLists adds the write-write dependencies to the order graph. Of two adjacent numbers in a final list, the writer of
// the first must have been decided before the second was appended.
func (c *checker) checkLists() {
	for _, row := range slices.Sorted(maps.Keys(c.history.Lists)) {
		list := c.history.Lists[row]
		for i := 1; i < len(list); i++ {
			before := c.writers[list[i-1]]
			after := c.writers[list[i]]
			if before.transaction == after.transaction {
				if before.step > after.step {
					c.report(DirtyWrite, "transaction %d appended %d to %s before %d, and the list ends with %v",
						c.transaction(after.transaction).ID, list[i], row, list[i-1], list)
				}
				continue
			}
			why := reason{writeWrite, after.transaction, row, list[i]}
			c.order.addEdge(before.transaction, after.transaction, why)
			c.order.decidedBefore(before.transaction, c.step(after).End, why)
		}
	}
}

// checkBalances checks that each account has changed by the sum of its committed payments.
func (c *checker) checkBalances() {
	want := map[string]int64{}
	for i, t := range c.history.Transactions {
		for _, s := range t.Steps {
			if s.Kind == Pay && c.committed[i] {
				want[s.Row] += s.Number
			}
		}
	}
	// Also check the accounts that have changed although no committed transaction
	// has paid there.
	for row, found := range c.history.Balances {
		if _, paid := want[row]; !paid && found != 0 {
			want[row] = 0
		}
	}
	for _, row := range slices.Sorted(maps.Keys(want)) {
		if found := c.history.Balances[row]; found != want[row] {
			c.report(WrongBalance, "%s has changed by %d, and the committed transactions paid %d", row, found, want[row])
		}
	}
}

// checkReads checks every read step that completed.
func (c *checker) checkReads() {
	for i, t := range c.history.Transactions {
		for j, s := range t.Steps {
			if s.Kind >= PlainRead && s.End != 0 { // the reads come last among the kinds
				c.checkRead(stepRef{i, j}, s)
			}
			if s.SameQuery {
				c.checkFracture(i, t.Steps[j-1], s)
				c.checkFracture(i, s, t.Steps[j-1])
			}
		}
	}
}

// checkFracture checks two reads of one query by the transaction reader. No other transaction's appends may be present
// in one, and missing from the other.
func (c *checker) checkFracture(reader int, one, other Step) {
	for _, seen := range one.Read {
		w, known := c.writers[seen]
		if !known || w.transaction == reader || !c.committed[w.transaction] {
			continue
		}
		writer := c.transaction(w.transaction)
		for _, s := range writer.Steps {
			if s.Kind == Append && s.Row == other.Row && !slices.Contains(other.Read, s.Number) {
				c.report(FracturedRead, "one query of transaction %d read %d of transaction %d in %s, but not its %d in %s",
					c.transaction(reader).ID, seen, writer.ID, one.Row, s.Number, other.Row)
				return
			}
		}
	}
}

// checkRead checks the result of one read step, and adds the dependencies that it implies to the order graph.
func (c *checker) checkRead(reader stepRef, s Step) {
	t := c.transaction(reader.transaction)
	list := c.history.Lists[s.Row]
	seen := 0 // length of the common prefix of the read result and the final list
	for seen < len(s.Read) && seen < len(list) && s.Read[seen] == list[seen] {
		seen++
	}
	if !c.checkUncommittedSuffix(reader, s, s.Read[seen:]) || !c.checkOwnAppends(reader, s, seen) {
		return
	}

	// last is the append of the last number that the read saw, and next is the append of the first number that it
	// missed.
	var last, next stepRef
	if seen > 0 {
		last = c.writers[list[seen-1]]
	}
	if seen < len(list) {
		next = c.writers[list[seen]]
	}

	// A locked read returns only committed data, so the writer of the last number was decided before the read ended.
	if s.Kind != PlainRead && seen > 0 && last.transaction != reader.transaction {
		why := reason{writeRead, reader.transaction, s.Row, list[seen-1]}
		c.order.decidedBefore(last.transaction, s.End, why)
		if c.committed[reader.transaction] {
			c.order.addEdge(last.transaction, reader.transaction, why)
		}
		if seen < len(list) && last.transaction == next.transaction {
			c.report(IntermediateRead, "transaction %d read %v in %s, between two appends of transaction %d",
				t.ID, s.Read, s.Row, c.transaction(last.transaction).ID)
		}
	}

	// The read missed the next number, so its writer was decided after the read began.
	if seen < len(list) && next.transaction != reader.transaction {
		why := reason{readWrite, reader.transaction, s.Row, list[seen]}
		c.order.decidedAfter(next.transaction, s.Begin, why)
		if s.Kind == KeptRead && c.committed[reader.transaction] {
			c.order.addEdge(reader.transaction, next.transaction, why)
		}
	}
}

// checkUncommittedSuffix checks suffix, the part of a read result that differs from the final list. It returns false if
// it reports an anomaly.
//
// The suffix may only contain the appends of a single transaction that was later rolled back, and only a plain read may
// see another transaction's uncommitted appends. The reader's own appends may follow them, because a local transaction
// does not notice the other transaction's global lock until it commits.
func (c *checker) checkUncommittedSuffix(reader stepRef, s Step, suffix []int64) bool {
	// Drop the reader's own appends from the end.
	for len(suffix) > 0 {
		if w, known := c.writers[suffix[len(suffix)-1]]; !known || w.transaction != reader.transaction {
			break
		}
		suffix = suffix[:len(suffix)-1]
	}
	if len(suffix) == 0 {
		return true
	}

	t := c.transaction(reader.transaction)
	w, known := c.writers[suffix[0]]
	if !known {
		c.report(ImpossibleRead, "transaction %d read %v in %s, and nobody appended %d", t.ID, s.Read, s.Row, suffix[0])
		return false
	}
	appender := c.transaction(w.transaction)
	if _, stayed := c.positions[suffix[0]]; stayed {
		c.report(DirtyWrite, "transaction %d read %v in %s, which ends as %v: its numbers changed places", t.ID, s.Read, s.Row, c.history.Lists[s.Row])
		return false
	}
	var appended []int64
	for _, own := range appender.Steps {
		if own.Kind == Append && own.Row == s.Row {
			appended = append(appended, own.Number)
		}
	}
	if len(suffix) > len(appended) || !slices.Equal(suffix, appended[:len(suffix)]) {
		c.report(DirtyWrite, "transaction %d read %v in %s, where transaction %d, which was rolled back, had appended %v: others changed the row meanwhile",
			t.ID, s.Read, s.Row, appender.ID, appended)
		return false
	}
	if s.Kind != PlainRead {
		c.report(AbortedRead, "transaction %d read %v in %s under lock, and transaction %d, which appended %d, was rolled back",
			t.ID, s.Read, s.Row, appender.ID, suffix[0])
		return false
	}
	return true
}

// checkOwnAppends checks that a read by a committed transaction includes that transaction's earlier appends, and none
// of its later appends. seen is the length of the common prefix of the read result and the final list. It returns false
// if it reports an anomaly.
func (c *checker) checkOwnAppends(reader stepRef, s Step, seen int) bool {
	if !c.committed[reader.transaction] {
		return true // after a timeout, the coordinator may already have undone its appends
	}
	t := c.transaction(reader.transaction)
	for j, own := range t.Steps {
		if own.Kind != Append || own.Row != s.Row {
			continue
		}
		at, stayed := c.positions[own.Number]
		wasRead := at < seen
		precedesRead := j < reader.step
		if stayed && wasRead != precedesRead {
			c.report(ForgottenAppend, "transaction %d read %v in %s, where it appended %d itself, as step %d; the read is step %d",
				t.ID, s.Read, s.Row, own.Number, j+1, reader.step+1)
			return false
		}
	}
	return true
}

// checkOppositePayments reports payments that were made while another transaction had a pending payment in the opposite direction
// on the same account. Only the payments of committed transactions count as pending, because only these are known to
// have held their locks until the commit request.
func (c *checker) checkOppositePayments() {
	payments := map[string][]stepRef{}
	for i, t := range c.history.Transactions {
		for j, s := range t.Steps {
			if s.Kind == Pay && s.End != 0 {
				payments[s.Row] = append(payments[s.Row], stepRef{i, j})
			}
		}
	}
	for _, row := range slices.Sorted(maps.Keys(payments)) {
		for _, first := range payments[row] {
			t := c.transaction(first.transaction)
			if t.Outcome != Committed {
				continue
			}
			pending := c.step(first)
			for _, second := range payments[row] {
				s := c.step(second)
				otherTransaction := second.transaction != first.transaction
				opposite := (s.Number < 0) != (pending.Number < 0)
				whilePending := pending.End < s.Begin && s.End < t.Asked
				if otherTransaction && opposite && whilePending {
					c.report(OppositePayments, "transaction %d changed %s by %d while %d of transaction %d was pending",
						c.transaction(second.transaction).ID, row, s.Number, pending.Number, t.ID)
				}
			}
		}
	}
}
