package service

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao"
)

// Order is a customer's request to buy a quantity of one item.
type Order struct {
	// Number is chosen by the customer. A second order with the same number is rejected.
	Number   int64  `json:"number"`
	Customer string `json:"customer"`
	Item     string `json:"item"`
	Quantity int64  `json:"quantity"`
	Price    int64  `json:"price"` // total for the whole quantity
}

// check rejects an order without a positive quantity, or with a negative price. Negative values would add to the stock
// or to the customer's balance.
func (o *Order) check() error {
	if o.Quantity < 1 || o.Price < 0 {
		return ErrNoOrder
	}
	return nil
}

// Taking is a request to the stock service to remove a quantity of an item.
type Taking struct {
	Order    int64  `json:"order"` // Order is the order number. In a saga, the service uses it to detect repeated calls.
	Item     string `json:"item"`
	Quantity int64  `json:"quantity"`
}

// Debit is a request to the account service to subtract an amount from a customer's balance.
type Debit struct {
	Order    int64  `json:"order"`
	Customer string `json:"customer"`
	Amount   int64  `json:"amount"`
}

// Award is a request to the points service to give a customer loyalty points.
type Award struct {
	Order    int64  `json:"order"`
	Customer string `json:"customer"`
	Points   int64  `json:"points"`
}

// These errors are refusals: normal business responses, as opposed to technical failures. The Go and Java services
// exchange them as text, so the messages must be the same in both languages.
var (
	ErrNoStock = errors.New("no stock")
	ErrNoMoney = errors.New("no money")
	ErrNoOrder = errors.New("an order has at least one piece, and no negative price")

	refusals = []error{ErrNoStock, ErrNoMoney, ErrNoOrder}
)

// Refusal returns the refusal error whose message is text, or nil if there is none.
func Refusal(text string) error {
	for _, refusal := range refusals {
		if text == refusal.Error() {
			return refusal
		}
	}
	return nil
}

// RefusalIn returns the refusal that an error wraps, or nil.
func RefusalIn(err error) error {
	for _, refusal := range refusals {
		if errors.Is(err, refusal) {
			return refusal
		}
	}
	return nil
}

// Calls holds the remote operations of the services. The stock service publishes Take, the account service Debit, and
// the points service Award. The order service calls all three.
//
// In saga mode each service also publishes a compensation: PutBack, Refund or Revoke. A compensation may be called any
// number of times, and even if the call that it undoes never arrived.
type Calls struct {
	Take, PutBack func(context.Context, Taking) error
	Debit, Refund func(context.Context, Debit) error
	Award, Revoke func(context.Context, Award) error
}

// Transport is an RPC protocol between the services, such as HTTP or gRPC. It passes the global transaction along with
// each call.
type Transport interface {
	// Serve handles calls on address, a host:port, until ctx ends. The functions in own that this service does not
	// publish are nil.
	Serve(ctx context.Context, q *qiao.App, address string, own Calls) error
	// Dial returns functions that call the services at the given addresses, and a function that closes the connections.
	Dial(ctx context.Context, q *qiao.App, to Addresses) (Calls, func() error, error)
}

// Addresses holds the host:port of each service that the order service calls.
type Addresses struct{ Stock, Account, Points string }
