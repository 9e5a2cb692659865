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

// action is one thing that a customer or the payment provider does in a scenario.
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

// customer simulates the customer of one order, and also sends the payment provider's webhooks for that order. Each
// request goes to the next replica, and is retried until a replica responds.
type customer struct {
	replicas    []string // base URLs
	nextReplica int
	expiry      time.Duration

	order    Order
	payments []Payment
	// status is the order's status in the latest response.
	status OrderStatus
	// err is the first failure. After it the customer sends no more requests.
	err error
}

// playOrder runs the actions of a scenario for a new order, and returns when the order has ended.
func playOrder(ctx context.Context, s scenario, replicas []string, expiry time.Duration) *customer {
	c := &customer{replicas: replicas, nextReplica: mathrand.N(len(replicas)), expiry: expiry}
	// The ID is long on purpose: a business key may exceed the 48 characters of its column in the saga log.
	id := "customer-" + rand.Text()[:17] + "-order-" + rand.Text()
	c.order = Order{ID: id, Item: lamp, Quantity: 1 + mathrand.N(3), Address: "Lisbon"}
	for _, act := range s.actions {
		act(ctx, c)
	}
	awaitEnd(ctx, c)
	return c
}

func place(ctx context.Context, c *customer) { c.request(ctx, "/orders", c.order, &c.status) }

// awaitEnd waits until the order has ended, or until a request has failed and set c.err. It waits by repeating the
// order's POST, which can wait for the result on any replica.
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

// placeAndSleepUntilExpiry places the order, and sleeps until about the moment when the order stops waiting for its
// payment. The next action then races with the expiry.
//
// The order starts to wait at about the time of the POST. So the function wakes at a random moment during that request,
// plus the expiry, give or take 200 ms.
func placeAndSleepUntilExpiry(ctx context.Context, c *customer) {
	const spread = 200 * time.Millisecond
	sent := time.Now()
	place(ctx, c)
	target := sent.Add(c.expiry - spread + mathrand.N(time.Since(sent)+2*spread))
	sleep(ctx, time.Until(target))
}

// request posts body to the replicas in turn until one responds, and decodes the response into reply. It backs off
// between attempts, because immediate retries would keep overloaded replicas from recovering.
//
// request stores a failure in c.err, and does nothing if c.err is already set.
func (c *customer) request(ctx context.Context, path string, body, reply any) {
	if c.err != nil {
		return
	}
	backoff := 50 * time.Millisecond
	for {
		c.nextReplica = (c.nextReplica + 1) % len(c.replicas)
		status, text, err := send(ctx, http.MethodPost, c.replicas[c.nextReplica]+path, nil, body)
		switch {
		case err == nil:
			c.err = json.Unmarshal(text, reply)
			return
		case status == http.StatusConflict:
			return // too late to cancel
		case status/100 == 4 || ctx.Err() != nil:
			c.err = fmt.Errorf("order %s, last seen as %q: %w", c.order.ID, c.status.State, err)
			return
		default:
			sleep(ctx, backoff+mathrand.N(backoff))
			backoff = min(2*backoff, 10*time.Second)
		}
	}
}

// sleep waits for d, or until ctx ends.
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

// checkList compares the orders that a replica has listed for a state with the responses that the customers have
// received.
func checkList(listed []OrderStatus, state sagalog.State, customers []*customer) error {
	var violations []error
	for _, c := range customers {
		isListed := slices.Contains(listed, c.status)
		shouldBeListed := c.status.State == state
		if isListed != shouldBeListed {
			violations = append(violations, fmt.Errorf("the list of %s orders contradicts the answer %+v", state, c.status))
		}
	}
	return errors.Join(violations...)
}
