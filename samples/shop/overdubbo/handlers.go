package main

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao/samples/shop/service"
)

// Stock is the dubbo-go handler of the stock service. It is exported because dubbo-go publishes only exported types and
// methods. Java callers know the methods as take and putBack.
type Stock struct {
	take, putBack func(context.Context, service.Taking) error
}

// Take removes a quantity of an item from the stock. The result is empty on success, or else the reason why the request
// was refused. A refusal is sent as a string because Go and Java have no common representation of errors.
func (s *Stock) Take(ctx context.Context, order int64, item string, quantity int64) (string, error) {
	return serve(ctx, s.take, service.Taking{Order: order, Item: item, Quantity: quantity})
}

// PutBack undoes Take.
func (s *Stock) PutBack(ctx context.Context, order int64, item string, quantity int64) (string, error) {
	return serve(ctx, s.putBack, service.Taking{Order: order, Item: item, Quantity: quantity})
}

// Account is the dubbo-go handler of the account service.
type Account struct {
	debit, refund func(context.Context, service.Debit) error
}

// Debit takes an amount from a customer's account. The result has the same meaning as that of Stock.Take.
func (s *Account) Debit(ctx context.Context, order int64, customer string, amount int64) (string, error) {
	return serve(ctx, s.debit, service.Debit{Order: order, Customer: customer, Amount: amount})
}

// Refund undoes Debit.
func (s *Account) Refund(ctx context.Context, order int64, customer string, amount int64) (string, error) {
	return serve(ctx, s.refund, service.Debit{Order: order, Customer: customer, Amount: amount})
}

// Points is the dubbo-go handler of the points service.
type Points struct {
	award, revoke func(context.Context, service.Award) error
}

// Award gives a customer points. The result has the same meaning as that of Stock.Take.
func (s *Points) Award(ctx context.Context, order int64, customer string, points int64) (string, error) {
	return serve(ctx, s.award, service.Award{Order: order, Customer: customer, Points: points})
}

// Revoke undoes Award.
func (s *Points) Revoke(ctx context.Context, order int64, customer string, points int64) (string, error) {
	return serve(ctx, s.revoke, service.Award{Order: order, Customer: customer, Points: points})
}

// serve calls do, and converts a refusal to its text. do is nil for a compensation such as PutBack, unless the mode is
// saga.
func serve[T any](ctx context.Context, do func(context.Context, T) error, argument T) (string, error) {
	if do == nil {
		return "", errors.New("only in mode saga")
	}
	err := do(ctx, argument)
	if refusal := service.RefusalIn(err); refusal != nil {
		return refusal.Error(), nil
	}
	return "", err
}
