package service

import (
	"context"
	"database/sql"
	"errors"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/tm"
)

// orderTimeout is the timeout of an order's global transaction. The coordinator rolls back an order that is still
// undecided by then, for example because this service has died.
const orderTimeout = 10 * time.Second

// orderService places orders in the modes AT, XA and TCC. Sagas use orderSaga instead.
type orderService struct {
	q *qiao.App
	// write stores the order in this service's own database.
	write func(context.Context, Order) error
	// calls holds the clients of the stock, account and points services.
	calls Calls
}

// place runs an order as one global transaction. It changes four databases, although this service has direct access
// only to its own. An error in any step rolls back the earlier steps.
func (s *orderService) place(ctx context.Context, o Order) error {
	options := qiao.Options{
		Name: "place-order", BusinessKey: strconv.FormatInt(o.Number, 10), Timeout: orderTimeout,
		// Qiao checks at the commit that no call has done its work twice. If a proxy has repeated a call, the
		// transaction rolls back with ErrMismatch, and the order is retried.
		Retries: 3, RetryFor: []tm.ErrorRule{tm.Is(qiao.ErrMismatch)},
	}
	return s.q.RunWith(ctx, options, func(ctx context.Context) error {
		if err := s.write(ctx, o); err != nil {
			return err
		}
		if err := s.calls.Take(ctx, Taking{o.Number, o.Item, o.Quantity}); err != nil {
			return err
		}
		if err := s.calls.Debit(ctx, Debit{o.Number, o.Customer, o.Price}); err != nil {
			return err
		}
		return s.calls.Award(ctx, Award{o.Number, o.Customer, o.Price})
	})
}

// outcomeUnknown reports whether an order may have been placed although place
// failed. That is so if the outcome was not learned, if the transaction did not end
// as decided (ErrHeuristic), or if a commit request may have reached a coordinator
// that then became unavailable.
func outcomeUnknown(err error) bool {
	if errors.Is(err, qiao.ErrOutcomeUnknown) || errors.Is(err, qiao.ErrHeuristic) || errors.Is(err, errSagaUnfinished) {
		return true
	}
	var unavailable *tm.Unavailable
	if !errors.As(err, &unavailable) {
		return false
	}
	return unavailable.Op == "commit" && !unavailable.SafeToRetry
}

// writeOrder inserts the order with plain SQL. Under AT and XA, the statement joins the global transaction that ctx
// carries.
func writeOrder(ctx context.Context, db statements, o Order) error {
	_, err := db.ExecContext(ctx,
		"INSERT INTO orders (number, customer, item, quantity, price) VALUES (?, ?, ?, ?, ?)",
		o.Number, o.Customer, o.Item, o.Quantity, o.Price)
	return err
}

// orderStep returns the saga step for writeOrder, whose compensation deletes the order.
func orderStep() step[Order] {
	return step[Order]{
		operation: "write", orderNumber: func(o Order) int64 { return o.Number }, do: writeOrder,
		undo: func(ctx context.Context, db statements, o Order) error {
			_, err := db.ExecContext(ctx, "DELETE FROM orders WHERE number = ?", o.Number)
			return err
		},
	}
}

// orderAction returns the TCC version of writeOrder. Try inserts the order as pending, Confirm clears that flag, and
// Cancel deletes the order.
func orderAction() fence.Action[Order] {
	return fence.Action[Order]{
		Name: "order-write",
		Try: func(ctx context.Context, tx *sql.Tx, o Order) error {
			_, err := tx.ExecContext(ctx,
				"INSERT INTO orders (number, customer, item, quantity, price, pending) VALUES (?, ?, ?, ?, ?, 1)",
				o.Number, o.Customer, o.Item, o.Quantity, o.Price)
			return err
		},
		Confirm: func(ctx context.Context, tx *sql.Tx, o Order) error {
			_, err := tx.ExecContext(ctx, "UPDATE orders SET pending = 0 WHERE number = ?", o.Number)
			return err
		},
		Cancel: func(ctx context.Context, tx *sql.Tx, o Order) error {
			_, err := tx.ExecContext(ctx, "DELETE FROM orders WHERE number = ?", o.Number)
			return err
		},
	}
}
