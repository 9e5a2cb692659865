package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// api is the HTTP interface of a replica, one of several processes of the sample's
// order service. It keeps no state, so any request may be repeated on any replica.
//
// Each order runs as a saga, whose business key is the order's ID. The sagas' state
// is in the saga log, a database that all replicas share. A signal is a message to a
// running saga, such as "the payment has arrived".
type api struct {
	engine   *saga.Engine
	orders   *saga.Flow[Order, none]
	services *serviceClient
	// stopping is closed when the replica begins to shut down. Requests then stop waiting for their orders.
	stopping <-chan struct{}
}

// OrderStatus is the API's description of an order.
type OrderStatus struct {
	ID    string        `json:"id"`
	State sagalog.State `json:"state"`
	// Reason says why the order has failed.
	Reason string `json:"reason,omitempty"`
}

func (a *api) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST /orders", endpoint(a.placeOrder))
	mux.Handle("GET /orders", endpoint(a.listOrders))
	mux.Handle("GET /orders/{id}", endpoint(a.getOrder))
	mux.Handle("POST /orders/{id}/cancel", endpoint(a.cancelOrder))
	mux.Handle("POST /orders/{id}/refund", endpoint(a.refundOrder))
	mux.Handle("POST /webhooks/payment", endpoint(a.paymentWebhook))
	return mux
}

// placeOrder starts the saga of an order, and returns the order's status. If the request is a repetition, it finds the
// existing saga instead.
func (a *api) placeOrder(r *http.Request) (any, error) {
	var order Order
	err := json.NewDecoder(r.Body).Decode(&order)
	if err != nil || order.ID == "" || order.Quantity < 1 {
		return nil, &statusError{http.StatusBadRequest, "send an order as JSON, with an id and a positive quantity"}
	}
	wait, err := waitParameter(r)
	if err != nil {
		return nil, err
	}
	started, err := a.orders.StartOnce(r.Context(), a.engine, order.ID, order)
	if err != nil {
		return nil, err
	}
	a.awaitEnd(r.Context(), started.ID, wait)
	return a.status(r.Context(), order.ID)
}

func (a *api) getOrder(r *http.Request) (any, error) {
	wait, err := waitParameter(r)
	if err != nil {
		return nil, err
	}
	s, err := a.engine.ByBusinessKey(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	a.awaitEnd(r.Context(), s.ID, wait)
	return a.status(r.Context(), r.PathValue("id"))
}

// paymentWebhook sends a payment to the saga of its order, as a signal. If the order is not stored yet, the saga log
// keeps the signal until it is. If the order has already ended, the payment is refunded.
func (a *api) paymentWebhook(r *http.Request) (any, error) {
	var payment Payment
	err := json.NewDecoder(r.Body).Decode(&payment)
	if err != nil || payment.ID == "" || payment.OrderID == "" {
		return nil, &statusError{http.StatusBadRequest, "send a payment as JSON, with an id and an order"}
	}
	// The key makes a repeated webhook harmless: if the order has used this payment, the repetition succeeds too.
	err = a.engine.SignalByKey(r.Context(), payment.OrderID, signalPaid, payment, saga.SignalOptions{Key: payment.ID})
	if errors.Is(err, saga.ErrEnded) {
		return none{}, a.services.refund(r.Context(), payment)
	}
	return none{}, err
}

// cancelOrder asks an order to stop waiting for its payment. If a payment was stored before the cancellation, the
// payment takes precedence.
func (a *api) cancelOrder(r *http.Request) (any, error) {
	s, err := a.engine.ByBusinessKey(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	err = a.engine.Signal(r.Context(), s.ID, signalCancel, "the customer asked for it", saga.SignalOptions{Key: "customer"})
	if errors.Is(err, saga.ErrEnded) {
		return nil, &statusError{http.StatusConflict, "the order has ended; ask for a refund if it was shipped"}
	}
	return none{}, err
}

// refundOrder undoes an order, whether or not it has completed. If a service is down, the order stays in the state
// undo-failed until the engine's retry succeeds.
func (a *api) refundOrder(r *http.Request) (any, error) {
	s, err := a.engine.ByBusinessKey(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	_, err = a.engine.Compensate(r.Context(), s.ID, nil)
	// ErrUndoRequested means that the request is stored, and that the saga will be
	// undone later. After a FailedError, the failed compensation is retried.
	if err != nil && !errors.Is(err, saga.ErrUndoRequested) && !errors.As(err, new(*saga.FailedError)) {
		return nil, err
	}
	return a.status(r.Context(), r.PathValue("id"))
}

// listOrders returns the orders in the state that the "state" parameter names, or all orders if it is absent. It scans
// the saga log, so it is meant for staff and not for customers.
func (a *api) listOrders(r *http.Request) (any, error) {
	switch state := sagalog.State(r.URL.Query().Get("state")); state {
	case "", sagalog.StateRunning, sagalog.StateSucceeded, sagalog.StateUndone, sagalog.StateUndoFailed, sagalog.StateHalted:
		return a.list(r.Context(), saga.Filter{Name: "order", State: state})
	default:
		return nil, &statusError{http.StatusBadRequest, "state must be running, succeeded, undone, undo-failed or halted"}
	}
}

func (a *api) status(ctx context.Context, orderID string) (OrderStatus, error) {
	found, err := a.list(ctx, saga.Filter{BusinessKey: orderID})
	if err != nil {
		return OrderStatus{}, err
	}
	if len(found) == 0 {
		return OrderStatus{}, sagalog.ErrNotFound
	}
	return found[0], nil
}

func (a *api) list(ctx context.Context, filter saga.Filter) ([]OrderStatus, error) {
	orders := []OrderStatus{}
	for s, err := range a.engine.List(ctx, filter) {
		if err != nil {
			return nil, err
		}
		orders = append(orders, OrderStatus{ID: s.BusinessKey, State: s.State, Reason: s.Failure})
	}
	return orders, nil
}

// awaitEnd waits until a saga has ended on any replica, but at most for the given time.
func (a *api) awaitEnd(ctx context.Context, sagaID string, wait time.Duration) {
	if wait <= 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	go func() {
		select {
		case <-a.stopping:
			cancel()
		case <-ctx.Done():
		}
	}()
	// The result can be ignored. The caller reads the order's state next, which shows whether the order has succeeded,
	// has failed or is still running.
	_, _ = a.orders.Wait(ctx, a.engine, sagaID)
}

// waitParameter parses the optional "wait" parameter, which says how long the request may wait for its order to end.
func waitParameter(r *http.Request) (time.Duration, error) {
	if !r.URL.Query().Has("wait") {
		return 0, nil
	}
	wait, err := time.ParseDuration(r.URL.Query().Get("wait"))
	if err != nil {
		return 0, &statusError{http.StatusBadRequest, "wait must be a duration, such as 10s"}
	}
	return wait, nil
}

// statusError is an error with the HTTP status that reports it.
type statusError struct {
	status  int
	message string
}

func (e *statusError) Error() string { return e.message }

// maxBodySize is the limit on the size of a request's body, in bytes.
const maxBodySize = 16 << 10

// endpoint is an HTTP handler that returns its response, which is then sent as JSON. Unexpected errors become status
// 503, which asks the caller to retry.
type endpoint func(*http.Request) (any, error)

func (e endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxBodySize)
	response, err := e(r)
	var statusErr *statusError
	switch {
	case err == nil:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(response) // if the write fails, the caller repeats its request
	case errors.As(err, &statusErr):
		http.Error(w, statusErr.message, statusErr.status)
	case errors.Is(err, sagalog.ErrNotFound):
		http.Error(w, "no such order", http.StatusNotFound)
	default:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}
