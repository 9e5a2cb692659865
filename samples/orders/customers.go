package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/saga/sagalog"
)

// scenario is one way in which a customer and the payment provider can behave.
type scenario struct {
	name    string
	actions []action
}

type action func(context.Context, *customer)

var scenarios = []scenario{
	{"paid", []action{place, pay}},
	{"paid before the order is stored", []action{pay, place}},
	{"webhook repeated", []action{place, pay, repeatWebhook, awaitEnd, repeatWebhook}},
	{"paid twice", []action{pay, pay, place}},
	{"paid again after shipping", []action{place, pay, awaitEnd, pay}},
	{"never paid", []action{place}},
	{"paid at the expiry", []action{placeAndSleepUntilExpiry, pay, repeatWebhook}},
	{"paid too late", []action{place, awaitEnd, pay, repeatWebhook}},
	{"cancelled", []action{place, askToCancel}},
	{"cancelled, then paid", []action{place, askToCancel, pay}},
	{"paid, then cancelled", []action{place, pay, askToCancel}},
	{"out of stock", []action{wantTooMany, pay, place}},
	{"shipping fails", []action{useBadAddress, pay, place}},
	{"refunded while it runs", []action{place, pay, askForRefund}},
	{"refunded after shipping", []action{pay, place, awaitEnd, askForRefund}},
}

// customer plays one order, together with the payment provider's webhooks for it. Each request goes to the next
// replica, and is repeated until a replica answers it.
type customer struct {
	replicas    []string // base URLs
	nextReplica int
	expiry      time.Duration

	order    Order
	payments []Payment
	// status is the last answer about the order.
	status OrderStatus
	// err is the first failure. After it the customer sends no more requests.
	err error
}

// playOrder plays a scenario, and returns when its order has ended.
func playOrder(ctx context.Context, s scenario, replicas []string, expiry time.Duration) *customer {
	c := &customer{replicas: replicas, nextReplica: mathrand.N(len(replicas)), expiry: expiry}
	// A business key may be longer than its column in the log, which has 48.
	c.order = Order{ID: "customer-" + rand.Text()[:17] + "-order-" + rand.Text(), Item: lamp, Quantity: 1 + mathrand.N(3), Address: "Lisbon"}
	for _, act := range s.actions {
		act(ctx, c)
	}
	awaitEnd(ctx, c)
	return c
}

func place(ctx context.Context, c *customer) { c.request(ctx, "/orders", c.order, &c.status) }

// awaitEnd repeats the order's POST, which waits for the result on whichever replica it reaches.
func awaitEnd(ctx context.Context, c *customer) {
	for c.err == nil {
		c.request(ctx, "/orders?wait=3s", c.order, &c.status)
		switch c.status.State {
		case sagalog.StateSucceeded, sagalog.StateUndone:
			return
		case sagalog.StateUndoFailed:
			sleep(ctx, time.Second) // the engine will retry the undo, but the request does not wait for that
		}
	}
}

func pay(ctx context.Context, c *customer) {
	c.payments = append(c.payments, Payment{ID: "payment-" + rand.Text(), OrderID: c.order.ID})
	repeatWebhook(ctx, c)
}

func repeatWebhook(ctx context.Context, c *customer) {
	c.request(ctx, "/webhooks/payment", c.payments[len(c.payments)-1], &none{})
}

func askToCancel(ctx context.Context, c *customer) {
	c.request(ctx, "/orders/"+c.order.ID+"/cancel", none{}, &none{})
}

func askForRefund(ctx context.Context, c *customer) {
	c.request(ctx, "/orders/"+c.order.ID+"/refund", none{}, &none{})
}

func wantTooMany(_ context.Context, c *customer) { c.order.Quantity = initialStock + 1 }

func useBadAddress(_ context.Context, c *customer) { c.order.Address = undeliverable }

// placeAndSleepUntilExpiry aims at the moment when the order stops waiting. The wait begins at about the time of the POST,
// so the target is a random moment of that request, plus the expiry, give or take 200 ms.
func placeAndSleepUntilExpiry(ctx context.Context, c *customer) {
	const spread = 200 * time.Millisecond
	sent := time.Now()
	place(ctx, c)
	target := sent.Add(c.expiry - spread + mathrand.N(time.Since(sent)+2*spread))
	sleep(ctx, time.Until(target))
}

// request backs off between its attempts. Otherwise the retries would keep overloaded replicas from recovering.
func (c *customer) request(ctx context.Context, path string, body, answer any) {
	pause := 50 * time.Millisecond
	for c.err == nil {
		c.nextReplica = (c.nextReplica + 1) % len(c.replicas)
		status, text, err := send(ctx, http.MethodPost, c.replicas[c.nextReplica]+path, nil, body)
		switch {
		case err == nil:
			c.err = json.Unmarshal(text, answer)
			return
		case status == http.StatusConflict:
			return // too late to cancel
		case status/100 == 4 || ctx.Err() != nil:
			c.err = fmt.Errorf("order %s, last seen as %q: %w", c.order.ID, c.status.State, err)
		default:
			sleep(ctx, pause+mathrand.N(pause))
			pause = min(2*pause, 10*time.Second)
		}
	}
}

// sleep returns early if ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// listOrders returns the orders in a state, as a replica reports them.
func listOrders(ctx context.Context, replica string, state sagalog.State) ([]OrderStatus, error) {
	_, text, err := send(ctx, http.MethodGet, replica+"/orders?state="+string(state), nil, nil)
	if err != nil {
		return nil, err
	}
	var orders []OrderStatus
	if err := json.Unmarshal(text, &orders); err != nil {
		return nil, err
	}
	return orders, nil
}

// checkList compares the orders that a replica lists in a state with the answers that the customers have received.
func checkList(listed []OrderStatus, state sagalog.State, customers []*customer) error {
	var faults []error
	for _, c := range customers {
		if isListed := slices.Contains(listed, c.status); isListed != (c.status.State == state) {
			faults = append(faults, fmt.Errorf("the list of %s orders contradicts the answer %+v", state, c.status))
		}
	}
	return errors.Join(faults...)
}
