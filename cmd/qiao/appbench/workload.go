package appbench

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Workload is a schema, the orders that run on it, and the accounts by which their effects are checked.
type Workload struct {
	Name, About string
	// Callers is how many orders run at once.
	Callers int
	// MaxOpenConns limits each pool, if it is positive.
	MaxOpenConns int

	// hotRow means that all orders change the same row, and that some are declined.
	hotRow   bool
	tables   []table
	accounts []account
	// counters are the declarations of the mode at-counter, for each database.
	counters [2]string
	generate func(id int64, random *rand.Rand) Order
}

type table struct {
	database      int
	name, columns string
	// rows is the number of initial rows; values returns the SQL for one of them, counted from 0.
	rows   int64
	values func(i int64) string
}

// account is a sum over a table, which only committed orders may change.
type account struct {
	database    int
	table, term string
}

// order returns the same order for an id in every mode and run.
func (w Workload) order(id int64) Order {
	o := w.generate(id, rand.New(rand.NewPCG(uint64(id), 0)))
	o.ID = id
	return o
}

const defaultCallers = 32

// Workloads returns all workloads.
func Workloads() []Workload {
	const call = 5 * time.Millisecond
	return []Workload{
		sale{items: 10_000}.workload("uncontended", "10,000 items, no pause"),
		sale{items: 1, pause: call, declines: true}.workload("flash-sale", "1 item, pause 5 ms, 10 % declined"),
		sale{items: 1, pause: call, declines: true, takesLast: true}.workload("hot-last", "flash-sale, but the order updates the item last"),
		sale{items: 1, pause: call, declines: true, autocommit: true}.workload("hot-autocommit", "flash-sale with autocommit instead of BeginTx and Commit"),
		sale{items: 10, pause: call, declines: true}.workload("bestsellers", "10 items, pause 5 ms, 10 % declined"),
		sale{items: 100, pause: 150 * time.Millisecond}.workload("slow-call", "100 items, pause 150 ms"),
		sale{items: 1, pause: call, pool: 10, ships: true, autocommit: true}.workload("small-pool",
			"1 item, pause 5 ms, pools of 10 connections, 3 statements, autocommit"),
		sale{items: 1, pause: call, pool: 10, ships: true}.workload("small-pool-tx", "small-pool with explicit transactions"),
		sale{items: 1, pause: call}.workload("hot-counter", "1 item, pause 5 ms"),
		twoRows(),
		shop(),
		wide(),
		tpcc("new-order", "TPC-C's New-Order, 1 % declined", newOrder),
		tpcc("payment", "TPC-C's Payment", payment),
		tpcc("tpcc", "New-Order and Payment in turn", newOrder, payment),
	}
}

func (w Workload) String() string { return w.Name }

// Select returns the workloads or modes with the given names; "all" names every one.
func Select[T fmt.Stringer](all []T, names []string) (selected []T, err error) {
	var known []string
	for _, item := range all {
		known = append(known, item.String())
	}
	if len(names) == 0 {
		names = []string{""}
	}
	for _, name := range names {
		switch i := slices.Index(known, name); {
		case name == "all":
			selected = append(selected, all...)
		case i >= 0:
			selected = append(selected, all[i])
		default:
			return nil, fmt.Errorf("%q: want %s or all", name, strings.Join(known, ", "))
		}
	}
	return selected, nil
}
