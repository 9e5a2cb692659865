package play

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// initialGoods holds the stock and the balances before the story's first order.
var initialGoods = initialData{
	stock:   map[string]int64{"lamp": 100},
	balance: map[string]int64{"ann": 1000, "bob": 50_000, "carl": 5},
}

const lampPrice = 20

// scene describes one order of the story, which is the fixed script that Run plays.
type scene struct {
	// tale is the description that is printed with the order.
	tale     string
	customer string
	lamps    int64
	// want is the response that the customer should get.
	want string
	// victim names a service to kill, if any. If killBeforeOrder is set, the service is killed before the order.
	// Otherwise it is killed when the account service's branch is about to be registered. It is restarted after the
	// customer has the response.
	victim          string
	killBeforeOrder bool
}

// scenes returns the story for a mode. Scenes that kill a service are included only if kill is set.
func scenes(mode service.Mode, kill bool) []scene {
	story := []scene{
		{tale: "ann orders two lamps", customer: "ann", lamps: 2, want: placed},
		{tale: "bob orders more lamps than there are", customer: "bob", lamps: 500, want: refused + service.ErrNoStock.Error()},
		{
			tale:     "carl cannot pay; the stock service has already taken his lamp",
			customer: "carl", lamps: 1, want: refused + service.ErrNoMoney.Error(),
		},
	}
	if kill {
		story = append(story, killStockScene(mode), scene{
			tale:     "kill -9 of the points service before an order",
			customer: "ann", lamps: 1, want: failed, victim: "points", killBeforeOrder: true,
		})
	}
	if kill && mode == service.Saga {
		story = append(story, scene{
			tale:     "kill -9 of the order service in the middle of its saga: it goes on when it is back",
			customer: "ann", lamps: 1, want: unknown, victim: "order",
		})
	}
	return append(story, scene{tale: "ann orders once more", customer: "ann", lamps: 1, want: placed})
}

// killStockScene returns the scene that kills the stock service between its two phases. In a saga, the stock service is
// called a second time only if the order fails. So the saga's scene uses a failing order, whose compensation has to
// wait for the restart.
func killStockScene(mode service.Mode) scene {
	if mode == service.Saga {
		return scene{
			tale:     "carl cannot pay; kill -9 of the stock service before it can put his lamp back",
			customer: "carl", lamps: 1, want: refused + service.ErrNoMoney.Error(), victim: "stock",
		}
	}
	return scene{tale: "kill -9 of the stock service between its two phases", customer: "ann", lamps: 3, want: placed, victim: "stock"}
}

// Order is an order of the story, together with its result.
type Order struct {
	Number int64  `json:"number"`
	Tale   string `json:"tale"`
	Answer string `json:"answer"`
	// Reason says why the order failed.
	Reason  string `json:"reason,omitempty"`
	Outcome string `json:"outcome"` // outcome of the global transaction
	Path    Path   `json:"transaction"`

	order service.Order
}

const (
	// An order can fail although all services are running: a restarted service may not have reconnected yet, or a call
	// may time out on a busy machine. The customer then orders again after retryPause, up to maxAttempts times in all.
	maxAttempts = 60
	retryPause  = 500 * time.Millisecond
)

// playScene plays a scene and returns its orders. There is more than one order if the customer had to retry.
func (s *storyRun) playScene(ctx context.Context, sc scene) ([]Order, error) {
	var orders []Order
	for {
		o, err := s.place(ctx, sc)
		if err != nil {
			return orders, err
		}
		orders = append(orders, o)
		failedUnexpectedly := o.Answer == failed && sc.want != failed
		if failedUnexpectedly && len(orders) < maxAttempts {
			fmt.Fprintf(s.out, "\norder %d  %s: %s, %s; the customer tries again (%s)\n", o.Number, o.Tale, o.Answer, o.Outcome, o.Reason)
			if err := sleep.For(ctx, retryPause); err != nil {
				return orders, err
			}
			continue
		}
		printOrder(s.out, o)
		if o.Answer != sc.want {
			return orders, fmt.Errorf("order %d (%s) is %s (%s); want it %s", o.Number, sc.tale, o.Answer, o.Reason, sc.want)
		}
		return orders, nil
	}
}

// place places one order, kills and restarts the scene's victim, and waits until the
// order's transaction has ended. s.watch sees the messages between the services and
// the coordinator, and records a Path for each transaction.
func (s *storyRun) place(ctx context.Context, sc scene) (Order, error) {
	s.orderNumber++
	o := Order{Number: s.orderNumber, Tale: sc.tale, order: service.Order{
		Number: s.orderNumber, Customer: sc.customer, Item: "lamp", Quantity: sc.lamps, Price: sc.lamps * lampPrice,
	}}
	// The order's transaction will be the first that follows these.
	earlierPaths, _, err := s.watch.pathsSince(0)
	if err != nil {
		return o, err
	}

	if err := s.awaitUndoCleanup(ctx, sc.victim); err != nil {
		return o, err
	}
	killResult := make(chan error, 1)
	switch {
	case sc.victim == "":
	case sc.killBeforeOrder:
		killResult <- s.fleet.services[sc.victim].Kill()
	default:
		s.watch.beforeRegister("account", func() { killResult <- s.fleet.services[sc.victim].Kill() })
	}

	o.Answer, o.Reason, err = s.post(ctx, http.DefaultClient, o.order)
	if err != nil {
		if sc.victim != "order" || ctx.Err() != nil {
			return o, err
		}
		// The order service was killed before it could respond.
		o.Answer = unknown
		o.Reason = err.Error()
	}

	killSkipped := s.watch.removeHook() // the hook has not run if the order ended before the victim was killed
	// If the order has failed before it reached the account service, playScene
	// places it again.
	if killSkipped && o.Answer != failed {
		return o, fmt.Errorf("the %s service was not killed: order %d is %s (%s) before the account service had a part in it", sc.victim, o.Number, o.Answer, o.Reason)
	}
	if sc.victim != "" && !killSkipped {
		if err := <-killResult; err != nil {
			return o, err
		}
		if err := s.fleet.services[sc.victim].Start(ctx); err != nil {
			return o, err
		}
	}

	o.Path, err = s.awaitTransactionEnd(ctx, len(earlierPaths))
	o.Outcome = o.Path.Outcome()
	return o, err
}

// awaitUndoCleanup waits until the service victim has deleted its undo records. A Java service deletes them a second after it
// has reported a branch as committed. If it is killed in between, the record stays until Seata's daily cleanup.
func (s *storyRun) awaitUndoCleanup(ctx context.Context, victim string) error {
	if victim == "" {
		return nil
	}
	for {
		var n int64
		if err := s.databases.byService[victim].QueryRowContext(ctx, countUndoQuery).Scan(&n); err != nil {
			return err
		}
		if n == 0 {
			return nil
		}
		if err := sleep.For(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

// awaitTransactionEnd waits until the transaction with index n in the watch has ended in all its branches, and returns its path.
func (s *storyRun) awaitTransactionEnd(ctx context.Context, n int) (Path, error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for {
		paths, changed, err := s.watch.pathsSince(n)
		switch {
		case err != nil:
			return Path{}, err
		case len(paths) > 1:
			return Path{}, fmt.Errorf("one order made %d global transactions", len(paths))
		case len(paths) == 1 && paths[0].Decided() && paths[0].Outcome() != Open:
			return paths[0], nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return Path{}, fmt.Errorf("a transaction has not ended after %s: %+v: %w", settleTimeout, paths, ctx.Err())
		}
	}
}
