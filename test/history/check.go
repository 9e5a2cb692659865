package history

import (
	"fmt"
	"maps"
	"slices"
)

// Check returns every anomaly of a history in which global transactions lock what they
// change until they end:
//
//   - no change is lost or doubled, and each transaction took effect as a whole or not at all;
//   - nobody changes a row between the change of another transaction and the decision on it;
//   - payments into an account may be pending together, and so may those out of it, but not both;
//   - a plain read shows what is committed, and perhaps changes of one open transaction;
//   - a locked read shows only what was committed before the read returned;
//   - with kept reads alone, transactions are strictly serializable.
func Check(h History) []Anomaly {
	c := &checker{history: h, writers: map[int64]writer{}}
	if !c.index() {
		return c.found
	}
	c.decide()
	c.lists()
	c.balances()
	c.directions()
	c.reads()
	c.found = append(c.found, c.order.circles(h.Transactions)...)
	return c.found
}

// writer is the place in the history where a number is appended.
type writer struct{ transaction, step int }

type checker struct {
	history History
	// writers are the steps that appended each number.
	writers map[int64]writer
	// committed tells for each transaction whether it took effect.
	committed []bool
	// positions are those of the numbers in the final lists.
	positions map[int64]int
	order     order
	found     []Anomaly
}

func (c *checker) report(name, text string, args ...any) {
	c.found = append(c.found, Anomaly{name, fmt.Sprintf(text, args...)})
}

func (c *checker) transaction(i int) *Transaction { return &c.history.Transactions[i] }

// index finds out which step appended each number, and where it ended up.
func (c *checker) index() bool {
	for i, t := range c.history.Transactions {
		for j, s := range t.Steps {
			if s.Kind != Append {
				continue
			}
			if other, twice := c.writers[s.Number]; twice {
				c.report(WrongHistory, "transactions %d and %d both append %d", c.transaction(other.transaction).ID, t.ID, s.Number)
			}
			c.writers[s.Number] = writer{i, j}
		}
	}
	c.positions = map[int64]int{}
	for _, row := range slices.Sorted(maps.Keys(c.history.Lists)) {
		for at, number := range c.history.Lists[row] {
			w, known := c.writers[number]
			switch _, twice := c.positions[number]; {
			case !known || c.step(w).Row != row:
				c.report(WrongHistory, "%s ends with %d in it, which no transaction appended there", row, number)
			case twice:
				c.report(DoubledAppend, "%d of transaction %d is in %s twice: %v", number, c.transaction(w.transaction).ID, row, c.history.Lists[row])
			}
			c.positions[number] = at
		}
	}
	return len(c.found) == 0
}

func (c *checker) step(w writer) *Step { return &c.transaction(w.transaction).Steps[w.step] }

// decide compares what is left of each transaction with what its client was told. What the
// client was not told, the lists tell.
func (c *checker) decide() {
	c.committed = make([]bool, len(c.history.Transactions))
	for i, t := range c.history.Transactions {
		var there, missing []int64
		pays := false
		for _, s := range t.Steps {
			pays = pays || s.Kind == Pay
			if s.Kind != Append {
				continue
			}
			if _, ok := c.positions[s.Number]; ok {
				there = append(there, s.Number)
			} else {
				missing = append(missing, s.Number)
			}
		}
		switch {
		case t.Outcome == Committed && len(missing) > 0:
			c.report(LostAppend, "transaction %d was committed, and %v of it are missing", t.ID, missing)
		case t.Outcome == RolledBack && len(there) > 0:
			c.report(Survivor, "transaction %d was rolled back, and %v of it are still there", t.ID, there)
		case len(there) > 0 && len(missing) > 0:
			c.report(HalfApplied, "%v of transaction %d are there, %v are missing", there, t.ID, missing)
		case t.Outcome == Unknown && pays && len(there)+len(missing) == 0:
			c.report(WrongHistory, "whether transaction %d paid cannot be told: it appends nothing", t.ID)
		}
		c.committed[i] = t.Outcome == Committed || len(there) > 0
	}
	c.order = newOrder(c.history.Transactions, c.committed)
}

// lists adds the order in which the lists grew.
func (c *checker) lists() {
	for _, row := range slices.Sorted(maps.Keys(c.history.Lists)) {
		list := c.history.Lists[row]
		for i := 1; i < len(list); i++ {
			before, after := c.writers[list[i-1]], c.writers[list[i]]
			if before.transaction == after.transaction {
				if before.step > after.step {
					c.report(DirtyWrite, "transaction %d appended %d to %s before %d, and the list ends with %v",
						c.transaction(after.transaction).ID, list[i], row, list[i-1], list)
				}
				continue
			}
			why := reason{written, after.transaction, row, list[i]}
			c.order.after(before.transaction, after.transaction, why)
			c.order.decidedBefore(before.transaction, c.step(after).End, why)
		}
	}
}

func (c *checker) balances() {
	want := map[string]int64{}
	for i, t := range c.history.Transactions {
		for _, s := range t.Steps {
			if s.Kind == Pay && c.committed[i] {
				want[s.Row] += s.Number
			}
		}
	}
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

func (c *checker) reads() {
	for i, t := range c.history.Transactions {
		for j, s := range t.Steps {
			if s.Kind >= PlainRead && s.End != 0 {
				c.read(writer{i, j}, s)
			}
		}
	}
}

// read judges what one step read, and adds what it says about the order.
func (c *checker) read(reader writer, s Step) {
	t, list := c.transaction(reader.transaction), c.history.Lists[s.Row]
	seen := 0
	for seen < len(s.Read) && seen < len(list) && s.Read[seen] == list[seen] {
		seen++
	}
	if !c.undecided(reader, s, s.Read[seen:]) || !c.ownAppends(reader, s, seen) {
		return
	}
	var last, next writer
	if seen > 0 {
		last = c.writers[list[seen-1]]
	}
	if seen < len(list) {
		next = c.writers[list[seen]]
	}
	if s.Kind != PlainRead && seen > 0 && last.transaction != reader.transaction {
		why := reason{shown, reader.transaction, s.Row, list[seen-1]}
		c.order.decidedBefore(last.transaction, s.End, why)
		if c.committed[reader.transaction] {
			c.order.after(last.transaction, reader.transaction, why)
		}
		if seen < len(list) && last.transaction == next.transaction {
			c.report(IntermediateRead, "transaction %d read %v in %s, between two appends of transaction %d",
				t.ID, s.Read, s.Row, c.transaction(last.transaction).ID)
		}
	}
	if seen < len(list) && next.transaction != reader.transaction {
		why := reason{missed, reader.transaction, s.Row, list[seen]}
		c.order.decidedAfter(next.transaction, s.Begin, why)
		if s.Kind == KeptRead && c.committed[reader.transaction] {
			c.order.after(reader.transaction, next.transaction, why)
		}
	}
}

// undecided judges the end of a list that was read and did not stay: it may only be what one
// transaction had appended to it, which was rolled back later, and a locked read shows that to
// nobody else. Behind it may be what the reader itself has appended in a local transaction,
// because that learns of the lock only at its end.
func (c *checker) undecided(reader writer, s Step, rest []int64) bool {
	for len(rest) > 0 {
		if w, known := c.writers[rest[len(rest)-1]]; !known || w.transaction != reader.transaction {
			break
		}
		rest = rest[:len(rest)-1]
	}
	if len(rest) == 0 {
		return true
	}
	t := c.transaction(reader.transaction)
	w, known := c.writers[rest[0]]
	if !known {
		c.report(ImpossibleRead, "transaction %d read %v in %s, and nobody appended %d", t.ID, s.Read, s.Row, rest[0])
		return false
	}
	by := c.transaction(w.transaction)
	if _, stayed := c.positions[rest[0]]; stayed {
		c.report(DirtyWrite, "transaction %d read %v in %s, which ends as %v: its numbers changed places", t.ID, s.Read, s.Row, c.history.Lists[s.Row])
		return false
	}
	var all []int64
	for _, own := range by.Steps {
		if own.Kind == Append && own.Row == s.Row {
			all = append(all, own.Number)
		}
	}
	if len(rest) > len(all) || !slices.Equal(rest, all[:len(rest)]) {
		c.report(DirtyWrite, "transaction %d read %v in %s, where transaction %d, which was rolled back, had appended %v: others changed the row meanwhile",
			t.ID, s.Read, s.Row, by.ID, all)
		return false
	}
	if s.Kind != PlainRead {
		c.report(AbortedRead, "transaction %d read %v in %s under lock, and transaction %d, which appended %d, was rolled back",
			t.ID, s.Read, s.Row, by.ID, rest[0])
		return false
	}
	return true
}

// ownAppends wants a committed transaction to read what it has appended itself, and nothing
// that it appended later.
func (c *checker) ownAppends(reader writer, s Step, seen int) bool {
	if !c.committed[reader.transaction] {
		return true // from its time-out on, the coordinator may have taken back what it did
	}
	t := c.transaction(reader.transaction)
	for j, own := range t.Steps {
		if own.Kind != Append || own.Row != s.Row {
			continue
		}
		if at, stayed := c.positions[own.Number]; stayed && (at < seen) != (j < reader.step) {
			c.report(ForgottenAppend, "transaction %d read %v in %s, where it appended %d itself, as step %d; the read is step %d",
				t.ID, s.Read, s.Row, own.Number, j+1, reader.step+1)
			return false
		}
	}
	return true
}

// directions finds payments that were made while an opposite one was pending. Only a transaction that committed is known
// to have held its locks until it asked for that.
func (c *checker) directions() {
	payments := map[string][]writer{}
	for i, t := range c.history.Transactions {
		for j, s := range t.Steps {
			if s.Kind == Pay && s.End != 0 {
				payments[s.Row] = append(payments[s.Row], writer{i, j})
			}
		}
	}
	for _, row := range slices.Sorted(maps.Keys(payments)) {
		for _, first := range payments[row] {
			t, pending := c.transaction(first.transaction), c.step(first)
			for _, second := range payments[row] {
				s := c.step(second)
				if t.Outcome == Committed && second.transaction != first.transaction &&
					(s.Number < 0) != (pending.Number < 0) && pending.End < s.Begin && s.End < t.Asked {
					c.report(OppositePayments, "transaction %d changed %s by %d while %d of transaction %d was pending",
						c.transaction(second.transaction).ID, row, s.Number, pending.Number, t.ID)
				}
			}
		}
	}
}
