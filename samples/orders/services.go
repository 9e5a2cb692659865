package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// The shop sells one item.
const (
	lamp         = "lamp"
	initialStock = 10_000
)

// undeliverable is the address that the shipping service refuses.
const undeliverable = "Atlantis"

// services simulates the stock, payment and shipping services, which other teams would own. They share a database to
// keep the sample small.
//
// Each service records its actions in a journal. The journal has no unique key, so an action that ran twice would show
// in the books. Only the fence prevents that. The fence is a table in which Qiao records each call's idempotency key,
// in the same local transaction as the work.
type services struct {
	db     *sql.DB
	driver string
	fence  *fence.Fence
}

// openServices creates the services' tables and the initial stock if they are missing.
func openServices(ctx context.Context, db *sql.DB, driver string) (*services, error) {
	if err := fence.CreateTable(ctx, db, driver); err != nil {
		return nil, err
	}
	statements := []string{
		"CREATE TABLE IF NOT EXISTS orders_stock (item VARCHAR(50) PRIMARY KEY, available INT NOT NULL)",
		"CREATE TABLE IF NOT EXISTS orders_journal (action VARCHAR(20) NOT NULL, subject TEXT NOT NULL)",
		fmt.Sprintf("INSERT INTO orders_stock SELECT '%s', %d FROM (SELECT COUNT(*) AS n FROM orders_stock) AS items WHERE n = 0",
			lamp, initialStock),
	}
	for _, statement := range statements {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return nil, fmt.Errorf("create the services' tables: %w", err)
		}
	}

	newFence := fence.New
	if driver == "pgx" {
		newFence = fence.NewPostgreSQL
	}
	f, err := newFence(db, "")
	if err != nil {
		return nil, err
	}
	return &services{db: db, driver: driver, fence: f}, nil
}

func (s *services) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST /stock/reserve", fenced(s.fence, "reserve", s.reserve))
	mux.Handle("POST /stock/release", fencedUndo(s.fence, s.release))
	mux.Handle("POST /payments/accept", fenced(s.fence, "accept", s.accept))
	// A refund is fenced as an ordinary step and not as a compensation, because it must also run for a payment that was
	// never accepted.
	mux.Handle("POST /payments/refund", fenced(s.fence, "refund", s.refund))
	mux.Handle("POST /shipping/ship", fenced(s.fence, "ship", s.ship))
	mux.Handle("POST /shipping/recall", fencedUndo(s.fence, s.recall))
	return mux
}

func (s *services) reserve(ctx context.Context, tx *sql.Tx, o Order) error {
	result, err := s.exec(ctx, tx, "UPDATE orders_stock SET available = available - ? WHERE item = ? AND available >= ?",
		o.Quantity, o.Item, o.Quantity)
	if err != nil {
		return err
	}
	changed, err := result.RowsAffected()
	if err != nil {
		return err
	}
	if changed == 0 {
		return &statusError{http.StatusUnprocessableEntity, "out of stock"}
	}
	return s.record(ctx, tx, "reserve", o.ID)
}

func (s *services) release(ctx context.Context, tx *sql.Tx, o Order) error {
	if _, err := s.exec(ctx, tx, "UPDATE orders_stock SET available = available + ? WHERE item = ?", o.Quantity, o.Item); err != nil {
		return err
	}
	return s.record(ctx, tx, "release", o.ID)
}

// accept records that an order has used a payment.
func (s *services) accept(ctx context.Context, tx *sql.Tx, p Payment) error {
	return s.record(ctx, tx, "accept", p.ID)
}

func (s *services) refund(ctx context.Context, tx *sql.Tx, p Payment) error {
	return s.record(ctx, tx, "refund", p.ID)
}

func (s *services) ship(ctx context.Context, tx *sql.Tx, o Order) error {
	if o.Address == undeliverable {
		return &statusError{http.StatusUnprocessableEntity, "no delivery to " + o.Address}
	}
	return s.record(ctx, tx, "ship", o.ID)
}

func (s *services) recall(ctx context.Context, tx *sql.Tx, o Order) error {
	return s.record(ctx, tx, "recall", o.ID)
}

// record adds an action to the journal. The subject is the ID of an order or a payment.
func (s *services) record(ctx context.Context, tx *sql.Tx, action, subject string) error {
	_, err := s.exec(ctx, tx, "INSERT INTO orders_journal VALUES (?, ?)", action, subject)
	return err
}

// exec runs a statement that has ? placeholders. For PostgreSQL, it first rewrites them to $1, $2 and so on.
func (s *services) exec(ctx context.Context, tx *sql.Tx, statement string, args ...any) (sql.Result, error) {
	if s.driver == "pgx" {
		for i := range args {
			statement = strings.Replace(statement, "?", fmt.Sprintf("$%d", i+1), 1)
		}
	}
	return tx.ExecContext(ctx, statement, args...)
}

// fenced returns an endpoint that runs work once for each idempotency key. If the compensation for that key has already
// arrived, the endpoint refuses the call.
func fenced[T any](f *fence.Fence, name string, work func(context.Context, *sql.Tx, T) error) endpoint {
	return func(r *http.Request) (any, error) {
		key, body, err := readCall[T](r, headerKey)
		if err != nil {
			return nil, err
		}
		err = f.Step(r.Context(), key, name, func(ctx context.Context, tx *sql.Tx) error { return work(ctx, tx, body) })
		if errors.Is(err, fence.ErrSuspended) {
			return nil, &statusError{http.StatusUnprocessableEntity, "the step has already been undone"}
		}
		return none{}, err
	}
}

// fencedUndo returns an endpoint that undoes a step once, and only if the step has run.
func fencedUndo[T any](f *fence.Fence, undo func(context.Context, *sql.Tx, T) error) endpoint {
	return func(r *http.Request) (any, error) {
		stepKey, body, err := readCall[T](r, headerCompensates)
		if err != nil {
			return nil, err
		}
		return none{}, f.Compensate(r.Context(), stepKey, func(ctx context.Context, tx *sql.Tx) error { return undo(ctx, tx, body) })
	}
}

// readCall returns the idempotency key in the header keyHeader, and the decoded JSON body.
func readCall[T any](r *http.Request, keyHeader string) (key string, body T, err error) {
	key = r.Header.Get(keyHeader)
	if err := json.NewDecoder(r.Body).Decode(&body); err != nil || key == "" {
		return "", body, &statusError{http.StatusBadRequest, "send a JSON body and the header " + keyHeader}
	}
	return key, body, nil
}
