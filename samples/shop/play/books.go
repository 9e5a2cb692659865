package play

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// This file audits the sample shop after a run. "The books" are the tables of its
// four services: order, stock, account and points. They must agree with the
// responses that the customers have received, and no transaction may have left
// anything behind.

// initialData is the shop's initial data: the stock of each item, and the balance of each customer.
type initialData struct{ stock, balance map[string]int64 }

// orderResponse is an order together with the response that its customer received.
type orderResponse struct {
	order  service.Order
	answer string // placed, unknown if the outcome was not learned, or the kind of failure
	// outcome is the outcome of the order's global transaction, such as Committed. It is empty if the transaction was
	// not watched.
	outcome string
}

// Books is the result of the final audit: the totals of the shop's databases, and the inconsistencies found in them.
type Books struct {
	Placed       int64 `json:"orders_placed"`
	PiecesBefore int64 `json:"lamps_before"`
	PiecesLeft   int64 `json:"lamps_left"`
	PiecesSold   int64 `json:"lamps_sold"`
	MoneyBefore  int64 `json:"money_before"`
	MoneyLeft    int64 `json:"money_left"`
	MoneyPaid    int64 `json:"money_paid"`
	Points       int64 `json:"points_given"`
	// Differences describes each inconsistency. It is empty if the books are consistent.
	Differences []string `json:"differences"`

	leftovers leftovers
}

// addDifference records an inconsistency.
func (b *Books) addDifference(format string, args ...any) {
	b.Differences = append(b.Differences, fmt.Sprintf(format, args...))
}

// seed inserts the initial stock and balances, and gives each customer zero points.
func (d *databases) seed(ctx context.Context, initial initialData) error {
	tables := []struct {
		service, columns string // each table has the same name as its service
		amounts          map[string]int64
	}{
		{"stock", "(item, quantity)", initial.stock},
		{"account", "(customer, balance)", initial.balance},
		{"points", "(customer, points)", zeroAmounts(initial.balance)},
	}
	for _, table := range tables {
		var args []any
		for name, amount := range table.amounts {
			args = append(args, name, amount)
		}
		placeholders := strings.Repeat(", (?, ?)", len(table.amounts))[len(", "):] // "(?, ?), (?, ?), …"
		insert := "INSERT INTO " + table.service + " " + table.columns + " VALUES " + placeholders
		if _, err := d.byService[table.service].ExecContext(ctx, insert, args...); err != nil {
			return fmt.Errorf("the database of the %s service: %w", table.service, err)
		}
	}
	return nil
}

// zeroAmounts returns a map with the same keys as amounts, and zero for each value.
func zeroAmounts(amounts map[string]int64) map[string]int64 {
	zeros := map[string]int64{}
	for name := range amounts {
		zeros[name] = 0
	}
	return zeros
}

// audit waits until all transactions have ended, and then compares the responses to the customers with the contents of
// the databases.
func (s *shop) audit(ctx context.Context, initial initialData, orders []orderResponse) (Books, error) {
	left, err := s.settle(ctx)
	if err != nil {
		return Books{}, err
	}
	b, err := s.databases.compare(ctx, initial, orders)
	b.leftovers = left
	b.Differences = append(b.Differences, left.differences()...)
	return b, err
}

// compare checks the databases against the customers' responses. An order "stands" if it has a row in the order
// service's database.
//
// First compare checks that an order stands if it was confirmed to its customer, and does not stand if it was refused
// or has failed. Then it applies the standing orders to the initial goods, and checks that every stock level, balance
// and points total has the resulting value.
func (d *databases) compare(ctx context.Context, initial initialData, orders []orderResponse) (Books, error) {
	b := Books{}
	standingOrders, err := d.readOrders(ctx)
	if err != nil {
		return b, err
	}

	// These maps start with the initial amounts, and end with the amounts that the databases should have.
	stock := maps.Clone(initial.stock)
	balance := maps.Clone(initial.balance)
	points := zeroAmounts(initial.balance)
	for _, response := range orders {
		number := response.order.Number
		row, stands := standingOrders[number]
		switch {
		case stands && row.pending:
			b.addDifference("order %d is neither confirmed nor cancelled", number)
		case response.answer == placed && !stands:
			b.addDifference("order %d was confirmed to its customer and does not stand", number)
		case stands && response.answer != placed && response.answer != unknown:
			b.addDifference("order %d stands although its customer was told %q", number, response.answer)
		case stands && row.Order != response.order:
			b.addDifference("order %d stands with other contents: %+v", number, row.Order)
		case response.outcome != "" && stands != (response.outcome == Committed):
			b.addDifference("order %d: its transaction is %s; it stands: %t", number, response.outcome, stands)
		}
		if !stands {
			continue
		}
		b.Placed++
		b.PiecesSold += row.Quantity
		b.MoneyPaid += row.Price
		stock[row.Item] -= row.Quantity
		balance[row.Customer] -= row.Price
		points[row.Customer] += row.Price
	}
	if len(standingOrders) != int(b.Placed) {
		b.addDifference("%d orders stand, and the customers placed %d of them", len(standingOrders), b.Placed)
	}

	tables := []struct {
		service, query string
		want           map[string]int64
		sum            *int64
	}{
		{"stock", "SELECT item, quantity FROM stock", stock, &b.PiecesLeft},
		{"account", "SELECT customer, balance FROM account", balance, &b.MoneyLeft},
		{"points", "SELECT customer, points FROM points", points, &b.Points},
	}
	for _, table := range tables {
		found, err := readAmounts(ctx, d.byService[table.service], table.query)
		if err != nil {
			return b, err
		}
		for _, name := range slices.Sorted(maps.Keys(table.want)) {
			*table.sum += found[name]
			if found[name] != table.want[name] {
				b.addDifference("%s of %s: %+d against its orders", table.service, name, found[name]-table.want[name])
			}
		}
	}
	b.PiecesBefore = total(initial.stock)
	b.MoneyBefore = total(initial.balance)
	return b, nil
}

func total(amounts map[string]int64) (sum int64) {
	for _, n := range amounts {
		sum += n
	}
	return sum
}

// leftovers counts, by kind, the things that must be gone once all transactions have ended, such as row locks and undo
// records.
type leftovers map[string]int64

// Kinds of leftovers. The coordinator's metrics count the first two, and the undo records are counted in the databases.
const (
	openTransactions = "open transactions"
	rowLocks         = "row locks"
	undoRecords      = "undo records"
)

// differences describes each kind of leftover whose count is not zero.
func (l leftovers) differences() (all []string) {
	for _, kind := range slices.Sorted(maps.Keys(l)) {
		if l[kind] != 0 {
			all = append(all, fmt.Sprintf("%d %s are left", l[kind], kind))
		}
	}
	return all
}

// settleTimeout is how long phase two and the cleanup after it may take. It is long enough for the transactions of a
// dead service to time out.
const settleTimeout = 3 * time.Minute

// settle polls until there are no leftovers or settleTimeout has passed, and returns the last counts. Some waiting is
// normal, because undo records are deleted in batches.
func (s *shop) settle(ctx context.Context) (leftovers, error) {
	deadline := time.Now().Add(settleTimeout)
	for attempt := 0; ; attempt++ {
		left, err := s.databases.countLeftovers(ctx)
		if err != nil {
			return nil, err
		}
		values, err := s.metrics(ctx)
		if err != nil {
			return nil, err
		}
		left[openTransactions] = int64(values["qiao_store_transactions"])
		left[rowLocks] = int64(values["qiao_store_locks"])
		if len(left.differences()) == 0 || time.Now().After(deadline) {
			return left, nil
		}
		if err := sleep.For(ctx, backoff.Delay(attempt, 50*time.Millisecond, time.Second)); err != nil {
			return nil, err
		}
	}
}

// countUndoQuery counts the undo records that wait for phase two. It skips markers, which are the rows with status 1. A
// rollback that finds nothing to undo writes a marker to block a late phase one, and markers stay for days by design.
const countUndoQuery = "SELECT COUNT(*) FROM undo_log WHERE log_status = 0"

// countLeftovers counts the leftovers that are currently in the databases.
func (d *databases) countLeftovers(ctx context.Context) (leftovers, error) {
	left := leftovers{}
	for name, db := range d.byService {
		// Status 1 in tcc_fence_log marks a TCC try that is neither confirmed nor
		// cancelled.
		queries := map[string]string{ // by kind of leftover
			undoRecords:  countUndoQuery,
			"open tries": "SELECT COUNT(*) FROM tcc_fence_log WHERE status = 1",
		}
		if slices.Contains(d.ignoreUndoOf, name) {
			delete(queries, undoRecords)
		}
		if name == "order" {
			queries["sagas that run"] = "SELECT COUNT(*) FROM seata_state_machine_inst WHERE is_running = 1"
		} else {
			// A TCC try adds to the column reserved, and its confirm or cancel takes
			// the amount away again.
			queries["reservations of the "+name+" service"] = "SELECT SUM(reserved) FROM " + name
		}
		for kind, query := range queries {
			var n sql.NullInt64
			if err := db.QueryRowContext(ctx, query).Scan(&n); err != nil {
				return nil, fmt.Errorf("count the %s of the %s service: %w", kind, name, err)
			}
			left[kind] += n.Int64
		}
	}
	return left, nil
}

// readAmounts runs a query whose rows have a name and a number, and returns the rows as a map.
func readAmounts(ctx context.Context, db *sql.DB, query string) (map[string]int64, error) {
	found := map[string]int64{}
	err := forEachRow(ctx, db, query, func(rows *sql.Rows) error {
		var name string
		var n int64
		err := rows.Scan(&name, &n)
		found[name] = n
		return err
	})
	return found, err
}

// orderRow is a row of the orders table. pending is true between the order's TCC try and its confirm.
type orderRow struct {
	service.Order
	pending bool
}

// readOrders returns the rows of the orders table, by order number.
func (d *databases) readOrders(ctx context.Context) (map[int64]orderRow, error) {
	found := map[int64]orderRow{}
	const query = "SELECT number, customer, item, quantity, price, pending FROM orders"
	err := forEachRow(ctx, d.byService["order"], query, func(rows *sql.Rows) error {
		var o orderRow
		err := rows.Scan(&o.Number, &o.Customer, &o.Item, &o.Quantity, &o.Price, &o.pending)
		found[o.Number] = o
		return err
	})
	return found, err
}

// forEachRow runs a query and calls scan for each row.
func forEachRow(ctx context.Context, db *sql.DB, query string, scan func(*sql.Rows) error) error {
	rows, err := db.QueryContext(ctx, query)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := scan(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}
