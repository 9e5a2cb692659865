package isolated

import (
	"database/sql"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// These are the outcomes that a caller can log for its transaction.
const (
	committed  = "committed"
	rolledBack = "rolled-back"
	unknown    = "unknown"
)

var outcomeLine = regexp.MustCompile(`outcome of (\S+) (` + committed + `|` + rolledBack + `|` + unknown + `)`)

// outcomes returns the last outcome that a caller has logged for each XID, and how often each occurs.
func outcomes(caller *process) (byXID map[string]string, counts map[string]int) {
	byXID = map[string]string{}
	counts = map[string]int{}
	for _, line := range outcomeLine.FindAllStringSubmatch(caller.log(), -1) {
		byXID[line[1]] = line[2]
	}
	for _, outcome := range byXID {
		counts[outcome]++
	}
	return byXID, counts
}

// books holds the services' databases and the calling processes. The key of each row is an XID. A transaction of
// goCaller writes to all three databases, and a transaction of javaCaller writes only to billing.
type books struct {
	orders, stock, billing *sql.DB
	goCaller, javaCaller   *process
}

func (b books) awaitCommits(t *testing.T, after string) {
	commits := func(caller *process) int { _, counts := outcomes(caller); return counts[committed] }
	ofGo := commits(b.goCaller)
	ofJava := commits(b.javaCaller)
	await(t, "Go and Java commit together after "+after, func() bool { return commits(b.goCaller) >= ofGo+5 })
	await(t, "Java commits on its own", func() bool { return commits(b.javaCaller) >= ofJava+5 })
}

func (b books) requireBalance(t *testing.T) {
	await(t, "no branch of Go is open", func() bool {
		const undo = "SELECT COUNT(*) FROM undo_log WHERE log_status = 0"
		return value[int](b.orders, undo)+value[int](b.stock, undo)+value[int](b.stock, "SELECT reserved FROM points") == 0
	})
	// Do not wait for Java's undo records to disappear. A Java client that is killed leaves the records of committed
	// branches behind.
	await(t, "Java's invoices are its paid charges", func() bool {
		return value[int](b.billing, "SELECT COUNT(*) FROM charges WHERE state = 'reserved'") == 0 &&
			slices.Equal(ids(b.billing, "invoices"), ids(b.billing, "charges WHERE state = 'paid'"))
	})
	orders := ids(b.orders, "orders")
	invoices := ids(b.billing, "invoices")
	require.Equal(t, orders, ids(b.stock, "deliveries"))
	require.Len(t, orders, value[int](b.stock, "SELECT granted FROM points"))
	require.Equal(t, orders, requireTrueOutcomes(t, b.goCaller, invoices), "each order has an invoice")
	require.Len(t, invoices, len(orders)+len(requireTrueOutcomes(t, b.javaCaller, invoices)), "each invoice has a caller")
}

// requireTrueOutcomes checks that the outcomes that a caller has logged match the invoices. It returns the invoices of
// that caller's transactions.
func requireTrueOutcomes(t *testing.T, caller *process, invoices []string) []string {
	byXID, counts := outcomes(caller)
	t.Logf("%s was told: %v", caller.name, counts)
	require.Positive(t, counts[rolledBack])
	for x, outcome := range byXID {
		if _, booked := slices.BinarySearch(invoices, x); outcome != unknown {
			require.Equal(t, outcome == committed, booked, "%s was told that %s is %s", caller.name, x, outcome)
		}
	}
	return slices.DeleteFunc(slices.Clone(invoices), func(x string) bool { return byXID[x] == "" })
}

func ids(db *sql.DB, from string) []string {
	return slices.Sorted(strings.SplitSeq(value[string](db, "SELECT group_concat(id) FROM "+from), ","))
}
