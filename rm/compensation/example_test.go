package compensation_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/rm/compensation"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// A flight is booked at once. If the transaction rolls back, the booking is cancelled.
func ExampleRegister() {
	ctx := context.Background()
	coordinator, err := servertest.NewServer() // in production: qiao server
	if err != nil {
		log.Fatal(err)
	}
	defer coordinator.Close()
	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator.Address}, ApplicationID: "travel"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	type trip struct {
		Flight string `json:"flight"`
	}
	book, err := compensation.Register(ctx, c.RM(), compensation.Action[trip, string]{
		Name: "book-flight",
		Call: func(_ context.Context, t trip) (string, error) { return "booked " + t.Flight, nil },
		// A real Compensate must be idempotent, and must also succeed if Call has not run.
		Compensate: func(_ context.Context, t trip) error {
			fmt.Println("cancelled", t.Flight)
			return nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}

	for _, hotelErr := range []error{nil, errors.New("no hotel room")} {
		err := c.TM().Run(ctx, tm.Options{Name: "book-trip"}, func(ctx context.Context) error {
			booking, err := book.Call(ctx, trip{Flight: "CA123"})
			if err != nil {
				return err
			}
			fmt.Println(booking)
			return hotelErr
		})
		fmt.Println("error:", err)
	}
	// Output:
	// booked CA123
	// error: <nil>
	// booked CA123
	// cancelled CA123
	// error: no hotel room
}
