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

// Crowd says how many orders are placed while every process is killed once.
type Crowd struct {
	// Orders to place, and Customers who order at once. Both are positive.
	Orders, Customers int
	// MySQL is the DSN of a MySQL or MariaDB server on which the services' databases are
	// made; empty: they are files.
	MySQL string
	// Mode is how the services take part; empty is AT. XA takes a database server, which is started if MySQL is empty.
	Mode service.Mode
	// Coordinators are the addresses of servers that run already, and that the crowd does not kill. Empty: it starts
	// and kills one.
	Coordinators []string
	// Pause is how long a customer thinks between two orders.
	Pause time.Duration
	// FailurePause is how long a customer thinks after a failure. Zero: 300 ms.
	FailurePause time.Duration
	// Opened, if set, is called when the customers begin to order.
	Opened func()
	// Until, when it is closed, ends the ordering before all orders are placed.
	Until <-chan struct{}
	// NoKill leaves all processes alive.
	NoKill bool
	// Via, if set, returns the address of a proxy through which the order service calls the service at address.
	Via func(address string) string
	// Inspect, if set, is called before the crowd's own coordinator is killed, and at the end. It gets that
	// coordinator's address, and the directory with the logs of all processes.
	Inspect func(coordinator, dir string)
	// Programs run the coordinator and the services.
	Programs Programs
	// Out receives progress and result.
	Out io.Writer
}

const (
	orderWait = 60 * time.Second
	// A customer who met a failure thinks before the next order; one who met no order
	// service at all tries the same order again.
	failurePause = 300 * time.Millisecond
	dialPause    = 50 * time.Millisecond
	downTime     = time.Second
)

// RunCrowd places the orders, kills and restarts every process meanwhile, and checks the
// books. With ErrInconsistent, what was printed last says what differs.
func RunCrowd(ctx context.Context, cfg Crowd) (err error) {
	if cfg.Orders <= 0 || cfg.Customers <= 0 {
		return fmt.Errorf("%d orders by %d customers at once: want positive numbers", cfg.Orders, cfg.Customers)
	}
	c := &crowd{
		cfg: cfg, out: cfg.Out, began: time.Now(), answers: make([]string, cfg.Orders), counts: map[string]int{},
		customers: &http.Client{Timeout: orderWait, Transport: &http.Transport{MaxIdleConnsPerHost: cfg.Customers}},
	}
	c.say("making four databases, starting four services and, if there is none, a coordinator")
	first := marketOf(cfg.Orders)
	wanted := Config{
		RPC: "http", Mode: cmp.Or(cfg.Mode, service.AT), MySQL: cfg.MySQL, Programs: cfg.Programs, coordinators: cfg.Coordinators, via: cfg.Via,
	}
	if cfg.Programs.Spring != nil {
		wanted.RPC, wanted.Java, wanted.Host = "dubbo", inSpring, child.IsolatedAddress
	}
	c.shop, err = openShop(ctx, wanted, first, nil)
	if err != nil {
		return err
	}
	defer func() { err = c.close(err) }()
	return c.run(ctx, first)
}

// crowd is many customers in one shop.
type crowd struct {
	*shop
	cfg       Crowd
	began     time.Time
	customers *http.Client
	next      atomic.Int64
	timedOut  int64 // transactions, over all runs of the coordinator

	mu      sync.Mutex     // guards what follows: many tell what happens
	answers []string       // by order number; each is written once
	counts  map[string]int // of the answers
	total   int
	out     io.Writer
}

func (c *crowd) say(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fmt.Fprintf(c.out, "%4.0f s  %s\n", time.Since(c.began).Seconds(), fmt.Sprintf(format, args...))
}

func (c *crowd) run(ctx context.Context, first goods) error {
	c.say("all of them run; %d customers at once place %d orders", c.cfg.Customers, c.cfg.Orders)
	if c.cfg.Opened != nil {
		c.cfg.Opened()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var customers, beside sync.WaitGroup
	done := make(chan struct{})
	beside.Go(func() { c.progress(done) })
	beside.Go(func() {
		if err := c.sabotage(ctx, done); err != nil {
			cancel(err) // a process did not come back
		}
	})
	for range c.cfg.Customers {
		customers.Go(func() { c.order(ctx) })
	}
	customers.Wait()
	c.customers.CloseIdleConnections()
	close(done)
	beside.Wait()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	c.report()
	c.say("waiting for the last transactions to end")
	var orders []answered
	for n, answer := range c.answers {
		orders = append(orders, answered{order: orderOf(int64(n)), answer: answer})
	}
	b, err := c.audit(ctx, first, orders)
	if err != nil {
		return err
	}
	if err := c.inspect(ctx); err != nil {
		return err
	}
	c.printAccount(b, c.timedOut)
	if len(b.Differences) > 0 {
		return ErrInconsistent
	}
	return nil
}

// order is one customer, who goes on until all orders are placed.
func (c *crowd) order(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-c.cfg.Until: // nil: never
			return
		default:
		}
		n := c.next.Add(1) - 1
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
			_ = sleep.For(ctx, cmp.Or(c.cfg.FailurePause, failurePause)) // the loop looks at ctx
		}
		if c.cfg.Pause > 0 {
			_ = sleep.For(ctx, c.cfg.Pause)
		}
	}
}

// place repeats only what was certainly not heard.
func (c *crowd) place(ctx context.Context, o service.Order) string {
	for ctx.Err() == nil {
		answer, _, err := c.post(ctx, c.customers, o)
		if err == nil {
			return answer
		}
		var op *net.OpError
		if !errors.As(err, &op) || op.Op != "dial" {
			return unknown
		}
		_ = sleep.For(ctx, dialPause)
	}
	return unknown
}

func (c *crowd) answered() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.total
}

func (c *crowd) progress(done <-chan struct{}) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-done:
			return
		case <-ticker.C:
			c.report()
		}
	}
}

func (c *crowd) report() {
	c.mu.Lock()
	n, total := c.counts, c.total
	text := fmt.Sprintf("%5d of %d orders: %d committed, %d refused, %d rolled back, %d without an answer", total, c.cfg.Orders,
		n[placed], n[noStock]+n[noMoney], n[failed], n[unknown])
	c.mu.Unlock()
	c.say("%s", text)
}

// sabotage kills each program once, when its share of the orders is answered, and starts it
// again.
func (c *crowd) sabotage(ctx context.Context, done <-chan struct{}) error {
	for _, act := range []struct {
		percent int
		victim  string
	}{{15, "stock"}, {35, coordinator}, {50, "account"}, {65, "points"}, {80, "order"}} {
		if c.cfg.NoKill || act.victim == coordinator && c.fleet.coordinator == nil {
			continue
		}
		for c.answered() < act.percent*c.cfg.Orders/100 {
			select {
			case <-done:
				return nil
			default:
			}
			if sleep.For(ctx, 5*time.Millisecond) != nil {
				return nil // run says why
			}
		}
		if err := c.crash(ctx, act.victim); err != nil {
			return err
		}
	}
	return nil
}

// inspect reads what the coordinator forgets when it ends.
func (c *crowd) inspect(ctx context.Context) error {
	if c.cfg.Inspect != nil && c.fleet.coordinator != nil {
		c.cfg.Inspect(c.fleet.coordinator.Address, c.dir)
	}
	values, err := c.metrics(ctx)
	c.timedOut += timedOut(values)
	return err
}

func (c *crowd) crash(ctx context.Context, name string) error {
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
	c.say("kill -9 %s (pid %d)", name, victim.PID())
	if sleep.For(ctx, downTime) != nil {
		return nil // run says why
	}
	if err := victim.Start(ctx); err != nil {
		return fmt.Errorf("start again: %w", err)
	}
	c.say("%s runs again (pid %d)", name, victim.PID())
	return nil
}

// The market is the shop of the crowd.
const (
	items, buyers = 100, 400
	// One item and one customer of each ten has too little.
	scarceEvery = 10
	piecePrice  = 7
	maxQuantity = 3
	scarceStock = 4
	scarceMoney = 5 * piecePrice
)

func itemName(i int) string  { return fmt.Sprintf("item-%03d", i) }
func buyerName(i int) string { return fmt.Sprintf("customer-%03d", i) }

// marketOf has enough for so many orders, were all for one item, but for what is scarce.
func marketOf(orders int) goods {
	first := goods{map[string]int64{}, map[string]int64{}}
	plenty := int64(orders) * maxQuantity
	for i := range items {
		first.stock[itemName(i)] = plenty
		if i%scarceEvery == 0 {
			first.stock[itemName(i)] = scarceStock
		}
	}
	for i := range buyers {
		first.balance[buyerName(i)] = plenty * piecePrice
		if i%scarceEvery == 0 {
			first.balance[buyerName(i)] = scarceMoney
		}
	}
	return first
}

// orderOf is the n-th order, the same in every run.
func orderOf(n int64) service.Order {
	random := rand.New(rand.NewPCG(uint64(n), 1))
	quantity := 1 + random.Int64N(maxQuantity)
	return service.Order{
		Number: n, Customer: buyerName(random.IntN(buyers)), Item: itemName(random.IntN(items)),
		Quantity: quantity, Price: quantity * piecePrice,
	}
}
