package service

import (
	"context"
	_ "embed" // the state machine
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// SagaMachine defines the order's saga in Seata's JSON language for state machines. You can check the file with `qiao
// saga validate`, and draw it with `qiao saga graph`.
//
//go:embed saga.json
var SagaMachine []byte

const (
	sagaName = "place-order"
	// sagaTimeout is how long the coordinator waits for a saga before it requests a rollback, for example because this
	// service has died. It is long enough for a running saga to wait for a service that is down.
	sagaTimeout = time.Minute
	// The names by which the state machine refers to ErrNoStock and ErrNoMoney.
	noStockClass = "NoStock"
	noMoneyClass = "NoMoney"
)

// errSagaUnfinished means that the order's saga has begun, but this process does not know its outcome.
var errSagaUnfinished = errors.New("the order's saga has not ended yet")

// orderSaga places orders in saga mode. The other modes use orderService.
type orderSaga struct{ engine *saga.Engine }

// setupSaga starts the saga engine, with its log in the order service's database. It resumes the sagas that were
// unfinished when this service last stopped.
func setupSaga(ctx context.Context, ownDB database, write, drop func(context.Context, Order) error, calls Calls) (*orderSaga, error) {
	engine, err := saga.SetupWith(ctx, ownDB.q, ownDB.db, saga.SetupConfig{
		Node: "order", // With a fixed name, a restarted service continues its sagas at once.
		Config: saga.Config{
			Timeout:       sagaTimeout,
			ReportSuccess: true, // so that the coordinator's console and package play see each step end
			ErrorNames:    map[string]error{noStockClass: ErrNoStock, noMoneyClass: ErrNoMoney},
		},
		Prepare: func(e *saga.Engine) error {
			_, err := e.Define(ctx, SagaMachine)
			return errors.Join(err,
				e.Func("order", "write", write), e.Func("order", "drop", drop),
				e.Func("stock", "take", calls.Take), e.Func("stock", "putBack", calls.PutBack),
				e.Func("account", "debit", calls.Debit), e.Func("account", "refund", calls.Refund),
				e.Func("points", "award", calls.Award), e.Func("points", "revoke", calls.Revoke),
			)
		},
	})
	if err != nil {
		return nil, err
	}
	return &orderSaga{engine}, nil
}

// place runs the saga of an order. The order number is the saga's business key, so a second order with the same number
// is rejected.
func (s *orderSaga) place(ctx context.Context, o Order) error {
	finished, err := s.engine.Start(ctx, sagaName, map[string]any{
		"number": o.Number, "customer": o.Customer, "item": o.Item, "quantity": o.Quantity, "price": o.Price,
	}, saga.StartOptions{BusinessKey: strconv.FormatInt(o.Number, 10)})
	switch {
	case errors.Is(err, sagalog.ErrExists):
		return fmt.Errorf("order %d was placed before: %w", o.Number, err)
	case errors.As(err, new(*saga.FailedError)):
		return errorForCustomer(finished)
	case err != nil:
		return fmt.Errorf("%w: %w", errSagaUnfinished, err)
	}
	return nil
}

// errorForCustomer converts the final state of a failed saga to the error for the
// customer. s.Status is the outcome of the saga's
// steps. s.Compensation is the outcome of undoing them, and is empty if nothing had
// to be undone.
func errorForCustomer(s *saga.Saga) error {
	reason := failureReason(s)
	switch {
	case s.Compensation == machine.Succeeded:
		return reason
	case s.Compensation != "":
		// The compensation has begun, and the coordinator will have it completed.
		return fmt.Errorf("the order is being undone: %w", reason)
	case s.Status == machine.Failed:
		return reason
	default:
		return fmt.Errorf("%w: %w", errSagaUnfinished, reason)
	}
}

// failureReason returns the error of the saga's last failed step. It ignores failed compensations.
func failureReason(s *saga.Saga) error {
	reason := errors.New("the saga has failed")
	for _, run := range s.States {
		if run.Failure == nil || run.IsCompensation() {
			continue
		}
		switch run.Failure.Class {
		case noStockClass:
			reason = ErrNoStock
		case noMoneyClass:
			reason = ErrNoMoney
		default:
			reason = fmt.Errorf("%s: %s", run.Name, run.Failure.Message)
		}
	}
	return reason
}
