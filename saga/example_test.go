package saga_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// A trip books a flight and a hotel. The hotel is full, so the flight is cancelled.
func Example() {
	trip := saga.Code("trip", "1", func(c *saga.Context, city string) (string, error) {
		book := func(context.Context) (string, error) { fmt.Println("book a flight to", city); return "F17", nil }
		cancel := func(_ context.Context, ticket string) error { fmt.Println("cancel", ticket); return nil }
		if _, err := saga.Step(c, "flight", book, cancel); err != nil {
			return "", err
		}
		return saga.Step(c, "hotel", func(context.Context) (string, error) {
			return "", saga.NotDone(errors.New("fully booked"))
		}, nil)
	})

	ctx := context.Background()
	engine, err := saga.Open(ctx, saga.Config{Store: sagalog.NewMemory()}) // sagalog.OpenSQL survives a crash
	if err != nil {
		log.Fatal(err)
	}
	defer engine.Close(ctx)
	if err := engine.Register(ctx, trip); err != nil {
		log.Fatal(err)
	}
	if _, err := engine.Recover(ctx); err != nil {
		log.Print(err) // the other sagas continue
	}

	_, err = trip.Run(ctx, engine, "Hangzhou", saga.StartOptions{BusinessKey: "trip-1"})
	if failed, ok := errors.AsType[*saga.FailedError](err); ok {
		fmt.Println(failed.Saga.Failure.Message)
	}
	// Output:
	// book a flight to Hangzhou
	// cancel F17
	// hotel: fully booked
}
