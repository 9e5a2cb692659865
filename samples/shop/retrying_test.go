package main

import (
	"context"
	"log"
	"os"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/samples/shop/databases"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

const (
	// retryingService is the first command-line argument that makes the test binary run a service that repeats failed
	// calls.
	retryingService = "retrying-service"
	// retried is the prefix with which that service logs the error of a repeated call.
	retried = "repeated a call: "
)

func runRetryingService(args []string) {
	transports := map[string]service.Transport{"http": retryingHTTP{}}
	if err := service.Main(context.Background(), args, os.Stdin, transports, databases.Open); err != nil {
		log.Fatal(err)
	}
}

// retryingHTTP repeats each failed call once, although no call is idempotent.
type retryingHTTP struct{ service.HTTP }

func (r retryingHTTP) Dial(ctx context.Context, q *qiao.App, to service.Addresses) (service.Calls, func() error, error) {
	calls, hangUp, err := r.HTTP.Dial(ctx, q, to)
	calls.Take, calls.Debit, calls.Award = retrying(calls.Take), retrying(calls.Debit), retrying(calls.Award)
	return calls, hangUp, err
}

func retrying[T any](call func(context.Context, T) error) func(context.Context, T) error {
	return func(ctx context.Context, argument T) error {
		err := call(ctx, argument)
		if err == nil || service.RefusalIn(err) != nil {
			return err
		}
		err = call(ctx, argument)
		log.Print(retried, err)
		return err
	}
}
