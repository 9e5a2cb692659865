package saga_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

func ExampleStepWithRetry() {
	charge := func(ctx context.Context) (string, error) {
		call, _ := saga.FromContext(ctx) // give call.Key to the payment service: all attempts have the same key
		fmt.Println("attempt", call.Attempt)
		if call.Attempt < 3 {
			return "", errors.New("the payment service does not answer")
		}
		return "receipt 17", nil
	}
	refund := func(ctx context.Context, receipt string) error { return nil }
	pay := saga.Code("pay", "1", func(c *saga.Context, amount int) (string, error) {
		return saga.StepWithRetry(c, "charge", saga.RetryPolicy{MaxAttempts: 5, FirstDelay: time.Millisecond}, charge, refund)
	})

	ctx := context.Background()
	engine, err := saga.Open(ctx, saga.Config{Store: sagalog.NewMemory()})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = engine.Close(ctx) }()
	if err := engine.Register(ctx, pay); err != nil {
		log.Fatal(err)
	}
	fmt.Println(pay.Run(ctx, engine, 70, saga.StartOptions{}))
	// Output:
	// attempt 1
	// attempt 2
	// attempt 3
	// receipt 17 <nil>
}

func ExampleAwaitAny() {
	order := saga.Code("order", "1", func(c *saga.Context, item string) (string, error) {
		var amount int
		var reason string
		name, err := saga.AwaitAny(c, 30*time.Minute, saga.On("paid", &amount), saga.On("cancel", &reason))
		if err != nil { // saga.ErrNoSignal after 30 minutes
			return "", err
		}
		if name == "cancel" {
			return "cancelled: " + reason, nil
		}
		return fmt.Sprint("paid ", amount), nil
	})
	order.Timeout = time.Hour // longer than the wait

	ctx := context.Background()
	engine, err := saga.Open(ctx, saga.Config{Store: sagalog.NewMemory()})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = engine.Close(ctx) }()
	if err := engine.Register(ctx, order); err != nil {
		log.Fatal(err)
	}
	started, err := order.Start(ctx, engine, "tea", saga.StartOptions{BusinessKey: "order-17"})
	if err != nil {
		log.Fatal(err)
	}
	if err := engine.SignalByKey(ctx, "order-17", "cancel", "wrong size", saga.SignalOptions{}); err != nil {
		log.Fatal(err)
	}
	fmt.Println(started.Wait(ctx))
	// Output: cancelled: wrong size <nil>
}

func ExampleFlow_StartOnce() {
	order := saga.Code("order", "1", func(c *saga.Context, item string) (string, error) {
		return saga.Step(c, "ship", func(context.Context) (string, error) { return "parcel of " + item, nil }, nil)
	})

	ctx := context.Background()
	engine, err := saga.Open(ctx, saga.Config{Store: sagalog.NewMemory()})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = engine.Close(ctx) }()
	if err := engine.Register(ctx, order); err != nil {
		log.Fatal(err)
	}
	for range 2 { // the customer submits the form twice
		started, err := order.StartOnce(ctx, engine, "order-17", "tea")
		if err != nil {
			log.Fatal(err)
		}
		parcel, err := started.Wait(ctx)
		fmt.Println(started.Existed, parcel, err)
	}
	// Output:
	// false parcel of tea <nil>
	// true parcel of tea <nil>
}
