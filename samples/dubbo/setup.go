package main

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao"
	qiaodubbo "github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/saga"
)

// databases holds the database of each service. All of them come from q.OpenDB.
type databases struct{ orders, stock, points *sql.DB }

// startServices sets up every mode, and publishes the three services. Each Setup call creates the tables that it needs,
// and q.Close stops its background work.
//
// The services share a process to keep the sample small. In production, each service has its own process and App, and
// makes only the calls for the modes that it uses.
func startServices(ctx context.Context, q *qiao.App, db databases, rpc string) (*node, error) {
	qiaodubbo.Setup(q) // before dubbo.NewInstance

	points, err := SetupPointsLedger(ctx, q, db.points, ledger{}) // generated from the annotation in points.go
	if err != nil {
		return nil, err
	}
	once, err := qiao.SetupOnce[string](ctx, q, db.orders, "place-order")
	if err != nil {
		return nil, err
	}
	ship := newShippingSaga(q, db.orders)
	engine, err := saga.Setup(ctx, q, db.orders, ship)
	if err != nil {
		return nil, err
	}
	messages, err := outbox.Setup(ctx, q, db.orders, startShipping(engine, ship))
	if err != nil {
		return nil, err
	}

	n, err := newNode(rpc)
	if err != nil {
		return nil, err
	}
	orders := &Orders{db: db.orders, once: once, outbox: messages}
	err = n.serve(map[string]any{ordersInterface: orders, stockInterface: &Stock{db.stock}, pointsInterface: &Points{points}})
	if err != nil {
		return nil, err
	}
	// The order service calls this same server, so it can connect only now.
	orders.stock, err = n.dial(stockInterface)
	if err != nil {
		return nil, err
	}
	orders.points, err = n.dial(pointsInterface)
	return n, err
}
