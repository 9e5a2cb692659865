package appbench

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// sale holds the parameters of a family of benchmark workloads. An order takes an
// item from the stock in the first database, pauses, and inserts a row in the second
// database. Each step is one local transaction of the order's global transaction.
type sale struct {
	// items is the number of different items. Fewer items mean more contention.
	items int64
	pause time.Duration
	// maxOpenConns is the workload's MaxOpenConns.
	maxOpenConns int
	// declines rolls every tenth order back.
	declines bool
	// ships adds a third step in the first database, so that an order needs a connection there while it holds the
	// item's lock.
	ships      bool
	autocommit bool
	// takesLast inserts the row first, and takes the item after the pause.
	takesLast bool
}

func (s sale) workload(name, about string) Workload {
	const columns = "id BIGINT PRIMARY KEY, item BIGINT NOT NULL"
	return Workload{
		Name:         name,
		About:        about,
		Callers:      defaultCallers,
		MaxOpenConns: s.maxOpenConns,
		generate:     s.order,
		counters:     [2]string{"stock.n"},
		hotRow:       s.items == 1 && s.declines,
		tables: []table{
			counterTable("stock", s.items),
			{database: 1, name: "orders", columns: columns},
			{database: 0, name: "shipments", columns: columns},
		},
		// An account is a sum over a table, by which the benchmark verifies its
		// results. An order's amounts say by how much it changes each account, in
		// this sequence. The sums are weighted by id, so that a change to the wrong
		// row is detected.
		accounts: []account{
			{database: 0, table: "stock", expression: "n * id"},
			{database: 1, table: "orders", expression: "id"},
			{database: 0, table: "shipments", expression: "id"},
		},
	}
}

func (s sale) order(id int64, random *rand.Rand) Order {
	item := 1 + random.Int64N(s.items)
	o := Order{Declined: s.declines && id%10 == 0, amounts: []int64{-item, id, 0}}
	add := func(database int, statement Statement, pause time.Duration) {
		step := Step{Database: database, Statements: []Statement{statement}, Autocommit: s.autocommit, Pause: pause}
		o.Steps = append(o.Steps, step)
	}
	insert := rowOf("orders", "id = ?", id).insert("id, item", item)
	if s.takesLast {
		add(1, insert, s.pause)
		add(0, takeItem(item), 0)
	} else {
		add(0, takeItem(item), s.pause)
		add(1, insert, 0)
	}
	if s.ships {
		add(0, rowOf("shipments", "id = ?", id).insert("id, item", item), 0)
		o.amounts[2] = id
	}
	return o
}

// takeItem returns the UPDATE that takes one piece from the stock. The second SET
// clause is its inverse, with which the TCC mode cancels it.
func takeItem(item int64) Statement {
	return rowOf("stock", "id = ?", item).update("n = n - 1", "n = n + 1")
}

// counterTable returns a table in the first database whose rows have an id and a large initial count n.
func counterTable(name string, rows int64) table {
	return table{
		database: 0,
		name:     name,
		columns:  "id BIGINT PRIMARY KEY, n BIGINT NOT NULL",
		rows:     rows,
		values:   func(i int64) string { return fmt.Sprintf("%d, 1000000000", i+1) },
	}
}

// twoRows returns a workload in which every order updates the same two rows. All orders lock the rows in the same
// sequence, so only a rollback could cause a deadlock.
func twoRows() Workload {
	count := rowOf("tally", "id = ?", int64(1)).update("n = n + 1", "n = n - 1")
	steps := []Step{{Statements: []Statement{takeItem(1), count}}}
	return Workload{
		Name: "two-rows", About: "4 callers update the same 2 rows in one local transaction, 10 % declined", Callers: 4, hotRow: true,
		tables:   []table{counterTable("stock", 1), counterTable("tally", 1)},
		accounts: []account{{database: 0, table: "stock", expression: "n"}, {database: 0, table: "tally", expression: "n"}},
		generate: func(id int64, _ *rand.Rand) Order {
			return Order{Steps: steps, Declined: id%10 == 0, amounts: []int64{-1, 1}}
		},
	}
}
