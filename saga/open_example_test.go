package saga_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"

	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This engine keeps its log in a SQL database, so that its sagas survive a crash. The second step fails, and the engine
// undoes the first.
func ExampleOpen() {
	ctx := context.Background()
	check := func(err error) { // a real program handles its errors
		if err != nil {
			log.Fatal(err)
		}
	}
	dir, err := os.MkdirTemp("", "sagas")
	check(err)
	defer os.RemoveAll(dir)
	db, err := sql.Open("sqlite", dir+"/sagas.db?_pragma=journal_mode(WAL)&_pragma=busy_timeout(60000)")
	check(err)
	defer db.Close()
	check(sagalog.CreateTables(ctx, db))
	store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: db, Node: "travel-1"})
	check(err)
	defer func() { check(store.Close()) }()
	engine, err := saga.Open(ctx, saga.Config{Store: store})
	check(err)
	defer func() { check(engine.Close(ctx)) }()

	trip := saga.Code("trip", "1", func(c *saga.Context, city string) (string, error) {
		_, err := saga.Step(c, "flight",
			func(context.Context) (string, error) { fmt.Println("book a flight to", city); return "CA123", nil },
			func(_ context.Context, flight string) error { fmt.Println("cancel", flight); return nil })
		if err != nil {
			return "", err
		}
		return saga.Step(c, "hotel",
			func(context.Context) (string, error) { return "", saga.NotDone(errors.New("no room")) }, nil)
	})
	check(engine.Register(ctx, trip))
	_, err = engine.Recover(ctx) // continues the sagas that a crash has interrupted
	check(err)

	_, err = trip.Run(ctx, engine, "Xi'an", saga.StartOptions{BusinessKey: "trip-7"})
	var failed *saga.FailedError
	if errors.As(err, &failed) {
		fmt.Println("failed:", failed.Saga.Failure.Message)
	}
	// Output:
	// book a flight to Xi'an
	// cancel CA123
	// failed: hotel: no room
}
