package play

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// Crowd holds the settings for RunCrowd, in which many concurrent customers place orders while every process is killed
// once.
type Crowd struct {
	// Orders is the total number of orders, and Customers is the number of customers who order concurrently. Both must
	// be positive.
	Orders, Customers int
	// MySQL is the DSN of the MySQL or MariaDB server on which the services' databases are created. If it is empty, the
	// databases are SQLite files.
	MySQL string
	// Mode is the transaction mode of the services. Empty means AT. XA needs a database server, which is started if
	// MySQL is empty.
	Mode service.Mode
	// Coordinators lists the addresses of coordinators that are already running. RunCrowd does not kill them. If the
	// list is empty, RunCrowd starts its own coordinator, and kills it like the other processes.
	Coordinators []string
	// Pause is how long a customer waits between two orders.
	Pause time.Duration
	// FailurePause is how long a customer waits after a failed order. Zero means 300 ms.
	FailurePause time.Duration
	// Opened, if set, is called when the customers begin to order.
	Opened func()
	// Until can be closed to stop the customers before all orders are placed.
	Until <-chan struct{}
	// NoKill leaves all processes alive.
	NoKill bool
	// Via, if set, returns the address of a proxy through which the order service calls the service at address.
	Via func(address string) string
	// Inspect, if set, is called before the crowd's own coordinator is killed, and at the end. It gets that
	// coordinator's address, and the directory with the logs of all processes.
	Inspect func(coordinator, dir string)
	// Programs holds the commands of the coordinator and the services.
	Programs Programs
	// Out receives the progress and the result.
	Out io.Writer
}

const (
	orderTimeout = 60 * time.Second // the HTTP timeout of a customer's order
	// After a failed order, a customer waits for failurePause before the next order. A customer who cannot connect to
	// the order service waits for dialPause, and retries the same order. A killed process is restarted after downTime.
	failurePause = 300 * time.Millisecond
	dialPause    = 50 * time.Millisecond
	downTime     = time.Second
)

// RunCrowd starts a shop and places the orders, while it kills and restarts every
// process once. Then it audits the books: it compares the services' tables with the
// responses to the customers. If it returns ErrInconsistent, the end of its output
// lists the inconsistencies.
func RunCrowd(ctx context.Context, cfg Crowd) (err error) {
	if cfg.Orders <= 0 || cfg.Customers <= 0 {
		return fmt.Errorf("%d orders by %d customers at once: want positive numbers", cfg.Orders, cfg.Customers)
	}
	c := &crowd{
		cfg:        cfg,
		out:        cfg.Out,
		began:      time.Now(),
		answers:    make([]string, cfg.Orders),
		counts:     map[string]int{},
		httpClient: &http.Client{Timeout: orderTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: cfg.Customers}},
	}
	c.logf("making four databases, starting four services and, if there is none, a coordinator")
	initial := marketOf(cfg.Orders)
	shopConfig := Config{
		RPC: "http", Mode: cmp.Or(cfg.Mode, service.AT), MySQL: cfg.MySQL, Programs: cfg.Programs, coordinators: cfg.Coordinators, via: cfg.Via,
	}
	if cfg.Programs.Spring != nil {
		// The Spring services call each other over Dubbo. Dubbo in Java does not
		// listen on loopback addresses, so they use the address of an isolated
		// network namespace.
		shopConfig.RPC = "dubbo"
		shopConfig.Java = springServices
		shopConfig.Host = child.IsolatedAddress
	}
	// A crowd does not record the messages of single transactions, so it passes no watch.
	c.shop, err = openShop(ctx, shopConfig, initial, nil)
	if err != nil {
		return err
	}
	defer func() { err = c.close(err) }()
	return c.run(ctx, initial)
}

// crowd is the state of one call of RunCrowd.
type crowd struct {
	*shop
	cfg        Crowd
	began      time.Time
	httpClient *http.Client
	// nextOrder is the number of the next order to place.
	nextOrder atomic.Int64
	timedOut  int64 // timed-out transactions, summed over the coordinator's restarts

	mu      sync.Mutex     // guards the fields below, which many goroutines write
	answers []string       // responses by order number; each is written once
	counts  map[string]int // number of orders for each response
	total   int            // number of orders that have ended
	out     io.Writer
}

// logf prints a line of progress with the elapsed time.
func (c *crowd) logf(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fmt.Fprintf(c.out, "%4.0f s  %s\n", time.Since(c.began).Seconds(), fmt.Sprintf(format, args...))
}

// run places all orders while it kills each process once, and then audits the books.
func (c *crowd) run(ctx context.Context, initial initialData) error {
	c.logf("all of them run; %d customers at once place %d orders", c.cfg.Customers, c.cfg.Orders)
	if c.cfg.Opened != nil {
		c.cfg.Opened()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var customers, background sync.WaitGroup
	done := make(chan struct{})
	background.Go(func() { c.printProgressUntil(done) })
	background.Go(func() {
		if err := c.killEachProcess(ctx, done); err != nil {
			cancel(err) // a killed process could not be restarted
		}
	})
	for range c.cfg.Customers {
		customers.Go(func() { c.runCustomer(ctx) })
	}
	customers.Wait()
	c.httpClient.CloseIdleConnections()
	close(done)
	background.Wait()
	if err := context.Cause(ctx); err != nil {
		return err
	}

	c.printProgress()
	c.logf("waiting for the last transactions to end")
	var orders []orderResponse
	for n, answer := range c.answers {
		orders = append(orders, orderResponse{order: orderOf(int64(n)), answer: answer})
	}
	b, err := c.audit(ctx, initial, orders)
	if err != nil {
		return err
	}
	if err := c.inspect(ctx); err != nil {
		return err
	}
	c.printSummary(b, c.timedOut)
	if len(b.Differences) > 0 {
		return ErrInconsistent
	}
	return nil
}

// runCustomer is the loop of one customer. It places orders until none are left.
func (c *crowd) runCustomer(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-c.cfg.Until: // a nil channel is never ready
			return
		default:
		}
		n := c.nextOrder.Add(1) - 1
		if n >= int64(c.cfg.Orders) {
			return
		}
		answer := c.place(ctx, orderOf(n))
		c.mu.Lock()
		c.answers[n] = answer
		c.counts[answer]++
		c.total++
		c.mu.Unlock()
		if answer == failed || answer == unknown {
			_ = sleep.For(ctx, cmp.Or(c.cfg.FailurePause, failurePause)) // the loop condition checks ctx
		}
		if c.cfg.Pause > 0 {
			_ = sleep.For(ctx, c.cfg.Pause)
		}
	}
}

// place posts an order and returns the response. It retries only if it could not connect, because then the order has
// certainly not arrived. After any other error it returns unknown.
func (c *crowd) place(ctx context.Context, o service.Order) string {
	for ctx.Err() == nil {
		answer, _, err := c.post(ctx, c.httpClient, o)
		if err == nil {
			return answer
		}
		var op *net.OpError
		dialFailed := errors.As(err, &op) && op.Op == "dial"
		if !dialFailed {
			return unknown
		}
		_ = sleep.For(ctx, dialPause)
	}
	return unknown
}

// endedOrders returns the number of orders that have ended so far.
func (c *crowd) endedOrders() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.total
}

// printProgressUntil prints the progress every second, until done is closed.
func (c *crowd) printProgressUntil(done <-chan struct{}) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-done:
			return
		case <-ticker.C:
			c.printProgress()
		}
	}
}

// printProgress prints how many orders have ended so far, by outcome.
func (c *crowd) printProgress() {
	c.mu.Lock()
	counts := c.counts
	total := c.total
	text := fmt.Sprintf("%5d of %d orders: %d committed, %d refused, %d rolled back, %d without an answer", total, c.cfg.Orders,
		counts[placed], counts[noStock]+counts[noMoney], counts[failed], counts[unknown])
	c.mu.Unlock()
	c.logf("%s", text)
}

// killEachProcess kills and restarts each process once, when a given percentage of the orders has ended.
func (c *crowd) killEachProcess(ctx context.Context, done <-chan struct{}) error {
	if c.cfg.NoKill {
		return nil
	}
	schedule := []struct {
		percent int
		victim  string
	}{{15, "stock"}, {35, coordinator}, {50, "account"}, {65, "points"}, {80, "order"}}
	for _, kill := range schedule {
		if kill.victim == coordinator && c.fleet.coordinator == nil {
			continue // external coordinators are not killed
		}
		for c.endedOrders() < kill.percent*c.cfg.Orders/100 {
			select {
			case <-done:
				return nil
			default:
			}
			if sleep.For(ctx, 5*time.Millisecond) != nil {
				return nil // run reports why ctx has ended
			}
		}
		if err := c.killAndRestart(ctx, kill.victim); err != nil {
			return err
		}
	}
	return nil
}

// inspect calls Crowd.Inspect, and adds the coordinator's count of timed-out transactions to c.timedOut. It must run
// before the coordinator is killed, because a restart resets the metrics.
func (c *crowd) inspect(ctx context.Context) error {
	if c.cfg.Inspect != nil && c.fleet.coordinator != nil {
		c.cfg.Inspect(c.fleet.coordinator.Address, c.dir)
	}
	values, err := c.metrics(ctx)
	c.timedOut += timedOutTransactions(values)
	return err
}

// killAndRestart kills the named process with SIGKILL, and restarts it after downTime.
func (c *crowd) killAndRestart(ctx context.Context, name string) error {
	victim := c.fleet.services[name]
	if name == coordinator {
		victim = c.fleet.coordinator
		if err := c.inspect(ctx); err != nil {
			return err
		}
	}
	if err := victim.Kill(); err != nil {
		return fmt.Errorf("kill -9 %s: %w", name, err)
	}
	c.logf("kill -9 %s (pid %d)", name, victim.PID())
	if sleep.For(ctx, downTime) != nil {
		return nil // run reports why ctx has ended
	}
	if err := victim.Start(ctx); err != nil {
		return fmt.Errorf("start again: %w", err)
	}
	c.logf("%s runs again (pid %d)", name, victim.PID())
	return nil
}

// These constants define the market: the items and customers from which a crowd's orders are drawn.
const (
	itemCount  = 100
	buyerCount = 400
	// Every tenth item has little stock, and every tenth customer has little money, so that some orders are refused.
	scarceEvery = 10
	piecePrice  = 7
	maxQuantity = 3
	scarceStock = 4
	scarceMoney = 5 * piecePrice
)

func itemName(i int) string  { return fmt.Sprintf("item-%03d", i) }
func buyerName(i int) string { return fmt.Sprintf("customer-%03d", i) }

// marketOf returns the initial goods for the given number of orders. Apart from the scarce items and customers, each
// stock level and balance is large enough to cover all orders alone.
func marketOf(orders int) initialData {
	initial := initialData{map[string]int64{}, map[string]int64{}}
	plenty := int64(orders) * maxQuantity
	for i := range itemCount {
		initial.stock[itemName(i)] = plenty
		if i%scarceEvery == 0 {
			initial.stock[itemName(i)] = scarceStock
		}
	}
	for i := range buyerCount {
		initial.balance[buyerName(i)] = plenty * piecePrice
		if i%scarceEvery == 0 {
			initial.balance[buyerName(i)] = scarceMoney
		}
	}
	return initial
}

// orderOf returns the n-th order. It is pseudo-random, but the same in every run.
func orderOf(n int64) service.Order {
	random := rand.New(rand.NewPCG(uint64(n), 1))
	quantity := 1 + random.Int64N(maxQuantity)
	return service.Order{
		Number: n, Customer: buyerName(random.IntN(buyerCount)), Item: itemName(random.IntN(itemCount)),
		Quantity: quantity, Price: quantity * piecePrice,
	}
}
