package appbench

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Workload defines a benchmark scenario: a schema, a generator of orders, and the sums (accounts) by which the effects
// of the orders are verified.
type Workload struct {
	Name, About string
	// Callers is how many orders run at once.
	Callers int
	// MaxOpenConns limits each pool, if it is positive.
	MaxOpenConns int

	// hotRow is true if all orders change the same row and some orders are declined
	// (rolled back on purpose).
	hotRow   bool
	tables   []table
	accounts []account
	// counters lists, for each database, the columns that are only added to or
	// subtracted from. The mode at-counter passes the list as
	// datasource.Config.Counters.
	counters [2]string
	generate func(id int64, random *rand.Rand) Order
}

// table describes a table of a workload and its initial rows.
type table struct {
	database      int
	name, columns string
	// rows is the number of initial rows.
	rows int64
	// values returns the comma-separated SQL values of row i, counted from 0.
	values func(i int64) string
}

// account is the sum of an SQL expression over a table, such as SUM(n * id) of stock. Only committed orders may change
// it.
type account struct {
	database          int
	table, expression string
}

// order generates the order with the given id. An id yields the same order in every mode and every run.
func (w Workload) order(id int64) Order {
	o := w.generate(id, rand.New(rand.NewPCG(uint64(id), 0)))
	o.ID = id
	return o
}

const defaultCallers = 32

// Workloads returns all workloads.
func Workloads() []Workload {
	const remoteCall = 5 * time.Millisecond
	return []Workload{
		sale{items: 10_000}.workload("uncontended", "10,000 items, no pause"),
		sale{items: 1, pause: remoteCall, declines: true}.workload("flash-sale", "1 item, pause 5 ms, 10 % declined"),
		sale{items: 1, pause: remoteCall, declines: true, takesLast: true}.workload("hot-last", "flash-sale, but the order updates the item last"),
		sale{items: 1, pause: remoteCall, declines: true, autocommit: true}.workload("hot-autocommit", "flash-sale with autocommit instead of BeginTx and Commit"),
		sale{items: 10, pause: remoteCall, declines: true}.workload("bestsellers", "10 items, pause 5 ms, 10 % declined"),
		sale{items: 100, pause: 150 * time.Millisecond}.workload("slow-call", "100 items, pause 150 ms"),
		sale{items: 1, pause: remoteCall, maxOpenConns: 10, ships: true, autocommit: true}.workload("small-pool",
			"1 item, pause 5 ms, pools of 10 connections, 3 statements, autocommit"),
		sale{items: 1, pause: remoteCall, maxOpenConns: 10, ships: true}.workload("small-pool-tx", "small-pool with explicit transactions"),
		sale{items: 1, pause: remoteCall}.workload("hot-counter", "1 item, pause 5 ms"),
		twoRows(),
		shop(),
		wide(),
		tpcc("new-order", "TPC-C's New-Order, 1 % declined", newOrder),
		tpcc("payment", "TPC-C's Payment", payment),
		tpcc("tpcc", "New-Order and Payment in turn", newOrder, payment),
	}
}

func (w Workload) String() string { return w.Name }

// Select returns the workloads or modes with the given names. The name "all" selects all of them.
func Select[T fmt.Stringer](all []T, names []string) (selected []T, err error) {
	var known []string
	for _, item := range all {
		known = append(known, item.String())
	}
	if len(names) == 0 {
		names = []string{""} // an empty list is reported like an unknown name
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
