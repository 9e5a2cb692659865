package main

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/saga"
)

// Order is the input of the saga. The customer chooses its ID, which becomes the saga's business key.
type Order struct {
	ID       string `json:"id"`
	Item     string `json:"item"`
	Quantity int    `json:"quantity"`
	Address  string `json:"address"`
}

// Payment is the body of the payment provider's webhook. The customer has already been charged when it arrives.
type Payment struct {
	ID      string `json:"id"`
	OrderID string `json:"order"`
}

// The signals that an order waits for.
const (
	signalPaid   = "paid"
	signalCancel = "cancel"
)

// newOrderSaga returns the saga of an order. When its function returns an error, or a completed order is refunded, the
// engine undoes the steps in reverse order.
func newOrderSaga(services *serviceClient, expiry time.Duration) *saga.Flow[Order, none] {
	retry := saga.RetryPolicy{MaxAttempts: 10, FirstDelay: 200 * time.Millisecond}

	flow := saga.Code("order", "1", func(c *saga.Context, order Order) (none, error) {
		_, err := saga.StepWithRetry(c, "reserve stock", retry,
			services.step("/stock/reserve", order), services.undo("/stock/release", order))
		if err != nil {
			return none{}, err
		}

		var payment Payment
		var reason string
		signal, err := saga.AwaitAny(c, expiry, saga.On(signalPaid, &payment), saga.On(signalCancel, &reason))
		switch {
		case errors.Is(err, saga.ErrNoSignal):
			return none{}, errors.New("not paid in time")
		case err != nil:
			return none{}, err
		case signal == signalCancel:
			return none{}, errors.New("cancelled: " + reason)
		}

		// From here on, undoing the order refunds the payment.
		_, err = saga.StepWithRetry(c, "accept payment", retry,
			services.step("/payments/accept", payment),
			func(ctx context.Context, _ none) error { return services.refund(ctx, payment) })
		if err != nil {
			return none{}, err
		}

		return saga.StepWithRetry(c, "ship", retry,
			services.step("/shipping/ship", order), services.undo("/shipping/recall", order))
	})

	// The timeout covers the whole saga, so it must leave time for the steps before and after the wait.
	flow.Timeout = expiry + 24*time.Hour

	// An order may never read a payment that was stored for it. That happens to a second payment, and to a payment that
	// just missed the expiry. Refund these payments.
	flow.HandBack = []string{signalPaid} // Also refund a payment that "accept payment" refuses.
	flow.OnUnreadSignal = func(ctx context.Context, s saga.UnreadSignal) error {
		if s.Name != signalPaid {
			return nil // a cancellation that came after the payment has no effect
		}
		var payment Payment
		if err := json.Unmarshal(s.Payload, &payment); err != nil {
			return err
		}
		return services.refund(ctx, payment)
	}
	return flow
}
