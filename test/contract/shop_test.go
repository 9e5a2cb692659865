//go:build linux

package contract

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/samples/shop/service"
	"github.com/qiao-tx/qiao/tm"
)

const (
	// initialAmount is the stock of each item and the balance of each account when the shop opens.
	initialAmount = 100_000
	// ordersPerPhase is the number of orders that must commit before the event, and again after it.
	ordersPerPhase = 15
)

var customers = []string{"ann", "bob", "cho"}

// shop places concurrent orders on the tables of samples/shop, while an auditor adds up the accounts.
//
// The stock of lamps and the merchant's account get only relative updates. The stock of hats and the customers'
// accounts are also loaded and saved. They are checked separately, so that a known lost update hides no half-done order.
type shop struct {
	*system
	lastNumber, committed atomic.Int64

	mu      sync.Mutex
	results map[int64]error // by order number
	audits  []int64         // the totals that committed audits have seen
}

// runShop keeps the shop busy before, during and after event.
func (s *system) runShop(event func()) {
	s.shop = &shop{system: s, results: map[int64]error{}}
	require.NoError(s.t, s.stockDB.exec("INSERT INTO stock (item, quantity) VALUES ('lamp', ?), ('hat', ?)", initialAmount, initialAmount))
	for _, name := range append([]string{"merchant"}, customers...) {
		require.NoError(s.t, s.stockDB.exec("INSERT INTO account (customer, balance) VALUES (?, ?)", name, initialAmount))
	}
	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithCancel(s.t.Context())
	defer stop()
	for _, work := range []func(*request){s.shop.placeOrder, s.shop.placeOrder, s.shop.placeOrder, s.shop.placeOrder, s.shop.audit} {
		request, err := s.sendRequest(s.initiator)
		require.NoError(s.t, err)
		workers.Go(func() {
			defer request.close()
			// The pause grows, which leaves the CPU to restarting processes.
			for pause := time.Duration(0); sleep.For(ctx, min(pause, time.Second)) == nil; pause += 10 * time.Millisecond {
				work(request)
			}
		})
	}
	s.shop.awaitProgress()
	event()
	s.shop.awaitProgress()
}

// awaitProgress allows the full patience for each order, because a busy machine makes most of Dubbo's calls time out.
func (s *shop) awaitProgress() {
	before := s.committed.Load()
	for n := range int64(ordersPerPhase) {
		s.awaitOrders(before + n + 1)
	}
}

func (s *shop) awaitOrders(goal int64) {
	require.NoError(s.t, eventually(func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if missing := goal - s.committed.Load(); missing > 0 || len(s.audits) == 0 {
			return fmt.Errorf("the shop is %d orders short, and has %d audits; a recent order: %v", missing, len(s.audits), s.results[int64(len(s.results))-4])
		}
		return nil
	}))
}

func (s *shop) placeOrder(r *request) {
	n := s.lastNumber.Add(1)
	order := service.Order{Number: n, Customer: customers[n%3], Item: []string{"lamp", "hat"}[n%2], Quantity: 1 + n%4, Price: 1 + n%9}
	result := r.transact("place-order", 3, func() error {
		err := r.exec("INSERT INTO orders (number, customer, item, quantity, price) VALUES (?, ?, ?, ?, ?)",
			order.Number, order.Customer, order.Item, order.Quantity, order.Price)
		if err != nil {
			return err
		}
		if err := s.takeGoods(r, order); err != nil {
			return err
		}
		pay := inOrder(
			subtractBySaving("account", "balance", "customer", order.Customer, order.Price),
			executing("UPDATE account SET balance = balance + ? WHERE customer = 'merchant'", order.Price))
		if _, err := r.callOnce(s.anyReplica(), s.writing(pay)); err != nil {
			return err
		}
		if n%5 == 0 {
			return errDeclined
		}
		return nil
	})
	s.committed.Add(ifCommitted(result, 1))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.results[n] = result
}

func (s *shop) takeGoods(r *request, order service.Order) error {
	if s.rejecting.Load() && order.Number%6 == 0 {
		return r.callOverLimit()
	}
	take := executing("UPDATE stock SET quantity = quantity - ? WHERE item = ?", order.Quantity, order.Item)
	if order.Number%4 == 1 { // every second hat
		take = subtractBySaving("stock", "quantity", "item", order.Item, order.Quantity)
	}
	_, err := r.callOnce(s.anyReplica(), s.writing(take))
	return err
}

func subtractBySaving(table, column, keyColumn string, key any, amount int64) handler {
	return func(s *session) error {
		value, err := s.query(fmt.Sprintf("SELECT %s FROM %s WHERE %s = ?", column, table, keyColumn), key)
		if err != nil {
			return err
		}
		return s.exec(fmt.Sprintf("UPDATE %s SET %s = ? WHERE %s = ?", table, column, keyColumn), value-amount, key)
	}
}

func (s *shop) audit(r *request) {
	var total int64
	err := r.transact("audit", 3, func() (err error) {
		total, err = r.read("SELECT sum(balance) FROM account WHERE reserved = 0")
		return err
	})
	if err != nil {
		return // awaitProgress requires that some audit succeeds
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.audits = append(s.audits, total)
}

// expectBooks compares an amount in the stock database with the change that the stored orders add up to.
func (r *run) expectBooks(amount, change string, args ...any) {
	difference := r.value(r.stockDB.query(amount, args...)) - initialAmount - r.value(r.orderDB.query(change, args...))
	r.expect(difference == 0, "the books are off by %+d: %s %v", difference, amount, args)
}

func (r *run) expectStockOf(item string) {
	r.expectBooks("SELECT quantity FROM stock WHERE item = ?", "SELECT -quantity FROM orders WHERE item = ?", item)
}

func checkOrders(r *run) {
	for number, result := range r.shop.results {
		r.expect(!errors.Is(result, errStuck) && !errors.Is(result, tm.ErrHeuristic), "order %d: %v", number, result)
		stored := r.value(r.orderDB.query("SELECT count(*) FROM orders WHERE number = ?", number))
		r.expect(stored == ifCommitted(result, 1) || errors.Is(result, tm.ErrOutcomeUnknown), "order %d has %d rows, but its result was: %v", number, stored, result)
	}
	r.expectStockOf("lamp")
	r.expectBooks("SELECT balance FROM account WHERE customer = 'merchant'", "SELECT price FROM orders")
}

func checkSaves(r *run) {
	r.expectStockOf("hat")
	for _, name := range customers {
		r.expectBooks("SELECT balance FROM account WHERE customer = ?", "SELECT -price FROM orders WHERE customer = ?", name)
	}
}

func checkAudits(r *run) {
	for _, total := range r.shop.audits {
		r.expectRead(total, initialAmount*int64(len(customers)+1))
	}
}
