package saga_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

func ExampleEngine_Replay() {
	ctx := context.Background()
	store := sagalog.NewMemory() // in your test: sagalog.Snapshot(ctx, sagalog.Config{DB: db})
	open := func(flow saga.Registrable) *saga.Engine {
		engine, err := saga.Open(ctx, saga.Config{Store: store})
		if err != nil {
			log.Fatal(err)
		}
		if err := engine.Register(ctx, flow); err != nil {
			log.Fatal(err)
		}
		return engine
	}

	// The deployed code leaves a saga waiting.
	type Payment struct{ Amount int }
	pay := saga.Code("pay", "1", func(c *saga.Context, _ Payment) (bool, error) { return saga.Await[bool](c, "approved", 0) })
	deployed := open(pay)
	if _, err := pay.Start(ctx, deployed, Payment{Amount: 70}, saga.StartOptions{}); err != nil {
		log.Fatal(err)
	}
	_ = deployed.Close(ctx)

	// The new code renames a field.
	type Renamed struct{ Cents int }
	next := open(saga.Code("pay", "1", func(c *saga.Context, _ Renamed) (bool, error) { return saga.Await[bool](c, "approved", 0) }))
	defer func() { _ = next.Close(ctx) }()
	n, err := next.Replay(ctx)
	var changed *saga.ChangedError
	if errors.As(err, &changed) {
		fmt.Println(n, "checked:", changed.Reason)
	}
	// Output:
	// 1 checked: the logged input has ["Amount"], which saga_test.Renamed does not read, and lacks ["Cents"]
}
