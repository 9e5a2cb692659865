package main

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/saga"
)

// newShippingSaga returns the saga that packs and ships an order. Its input is the order number, and its result is the
// order's last state. If shipping fails, the packing is undone.
func newShippingSaga(q *qiao.App, db *sql.DB) *saga.Flow[string, string] {
	// A step can run again after a crash, which is harmless here. A real step would call a warehouse or a carrier.
	setState := func(ctx context.Context, number, state string) error {
		return q.Run(ctx, "set-state", func(ctx context.Context) error {
			_, err := db.ExecContext(ctx, "UPDATE orders SET state = ? WHERE number = ?", state, number)
			return err
		})
	}
	return saga.Code("ship-order", "1", func(c *saga.Context, number string) (string, error) {
		pack := func(ctx context.Context) (string, error) { return "packed", setState(ctx, number, "packed") }
		unpack := func(ctx context.Context, _ string) error { return setState(ctx, number, "placed") }
		ship := func(ctx context.Context) (string, error) { return "shipped", setState(ctx, number, "shipped") }
		if _, err := saga.Step(c, "pack", pack, unpack); err != nil {
			return "", err
		}
		return saga.Step(c, "ship", ship, nil)
	})
}

// startShipping returns the function that receives the outbox's messages. It starts a saga for each order. A message can
// arrive twice, so the order number is the saga's key. With a broker, this function would publish the messages instead.
func startShipping(engine *saga.Engine, ship *saga.Flow[string, string]) func(context.Context, []outbox.Message) error {
	return func(ctx context.Context, messages []outbox.Message) error {
		for _, m := range messages {
			if _, err := ship.StartOnce(ctx, engine, m.Key, m.Key); err != nil {
				return err
			}
		}
		return nil
	}
}
