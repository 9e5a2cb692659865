package main

import (
	"context"
	"database/sql"
	"fmt"

	"dubbo.apache.org/dubbo-go/v3/client"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/protocol/xid"
)

const ordersInterface = "sample.Orders"

// Orders is the Dubbo provider that begins the global transactions. It calls the stock and points services.
type Orders struct {
	db            *sql.DB
	once          *qiao.Once[string]
	outbox        *outbox.Outbox
	stock, points *client.Connection
}

// Place places an order of hats in one global transaction, and returns its receipt. An error in any step rolls back the
// earlier steps.
//
// By default, dubbo-go repeats a call that has timed out. The order number is therefore the transaction's key: a repeated
// call waits for the first call, and returns the same receipt without placing the order again.
func (o *Orders) Place(ctx context.Context, number string, quantity int32) (string, error) {
	return o.once.Run(ctx, number, func(ctx context.Context) (string, error) {
		_, err := o.db.ExecContext(ctx, "INSERT INTO orders (number, n, state) VALUES (?, ?, 'placed')", number, quantity)
		if err != nil {
			return "", err
		}
		// The message is sent only if the transaction commits.
		if err := o.outbox.Put(ctx, o.db, outbox.Message{Topic: "order-placed", Key: number}); err != nil {
			return "", err
		}
		var granted bool
		if err := call(ctx, o.points, &granted, "Grant", "ann", quantity); err != nil {
			return "", err
		}
		var left int32
		if err := call(ctx, o.stock, &left, "Take", "hat", quantity); err != nil {
			return "", err
		}
		return fmt.Sprintf("placed in transaction %s, %d left in stock", xid.FromContext(ctx), left), nil
	})
}
