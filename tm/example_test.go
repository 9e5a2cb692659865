package tm_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// Run commits if the function returns nil, and rolls back if it returns an error.
// The example of package client does this with two databases.
func ExampleManager_Run() {
	ctx := context.Background()
	coordinator, err := servertest.NewServer() // in production: qiao server
	if err != nil {
		log.Fatal(err)
	}
	defer coordinator.Close()
	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator.Address}, ApplicationID: "shop"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	for _, payment := range []error{nil, errors.New("payment declined")} {
		var id string
		err := c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
			id = xid.FromContext(ctx) // statements and calls that get this ctx join the transaction
			return payment
		})
		fmt.Println("error:", err)

		status, err := c.TM().Wait(ctx, id) // optional: wait for the end of phase two
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("status:", status)
	}
	// Output:
	// error: <nil>
	// status: Committed
	// error: payment declined
	// status: Rollbacked
}

// A hook sends an email only if the transaction commits.
func ExampleAddHook() {
	ctx := context.Background()
	coordinator, err := servertest.NewServer() // in production: qiao server
	if err != nil {
		log.Fatal(err)
	}
	defer coordinator.Close()
	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator.Address}, ApplicationID: "shop"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	order := func(ctx context.Context) error {
		tm.AddHook(ctx, tm.Hook{AfterCommit: func(context.Context, tm.Info) { fmt.Println("mail sent") }})
		return nil
	}
	fmt.Println(c.TM().Run(ctx, tm.Options{Name: "order"}, order))
	// Output:
	// mail sent
	// <nil>
}

// A business error need not cause a rollback, and an audit record must persist regardless of the order's outcome.
func ExampleOptions() {
	ctx := context.Background()
	coordinator, err := servertest.NewServer() // in production: qiao server
	if err != nil {
		log.Fatal(err)
	}
	defer coordinator.Close()
	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator.Address}, ApplicationID: "shop"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	errEmpty := errors.New("nothing in the basket")
	err = c.TM().Run(ctx, tm.Options{Name: "order", NoRollbackFor: []tm.ErrorRule{tm.Is(errEmpty)}},
		func(ctx context.Context) error {
			audit := func(ctx context.Context) error { return nil } // run SQL with this ctx here
			if err := c.TM().Run(ctx, tm.Options{Name: "audit", Propagation: tm.RequiresNew}, audit); err != nil {
				return err
			}
			return errEmpty // the transaction still commits
		})
	fmt.Println(err)
	// Output: nothing in the basket
}
