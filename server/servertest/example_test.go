package servertest_test

import (
	"context"
	"fmt"
	"log"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

func ExampleNewServer() {
	ctx := context.Background()
	coordinator, err := servertest.NewServer() // in a test: address := servertest.Start(t)
	if err != nil {
		log.Fatal(err)
	}
	defer coordinator.Close()
	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator.Address}, ApplicationID: "shop"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	tx, err := c.TM().Begin(ctx, tm.Options{Name: "order"})
	if err != nil {
		log.Fatal(err)
	}
	if err := tx.Commit(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(c.TM().Wait(ctx, tx.XID()))
	// Output: Committed <nil>
}
