package service

import (
	"errors"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/tm"
)

// A customer who gets StatusRefused or StatusFailed may order again. So the service must not use these statuses while a
// part of the order may remain.
func TestAnswers(t *testing.T) {
	for want, errs := range map[int][]error{
		StatusRefused: {ErrNoMoney, errors.Join(ErrNoMoney, tm.ErrOutcomeUnknown)}, // only the rollback's reply is missing
		StatusFailed:  {errors.New("away")},
		StatusUnknown: {tm.ErrOutcomeUnknown, tm.ErrHeuristic, errors.Join(ErrNoMoney, tm.ErrHeuristic)},
	} {
		for _, err := range errs {
			w := httptest.NewRecorder()
			writeError(w, err)
			assert.Equal(t, want, w.Code, "%v", err)
		}
	}
}

// An order with a negative quantity or price must be rejected, because it would increase the stock or the balance.
func TestOrdersOfNothing(t *testing.T) {
	for o, want := range map[Order]error{
		{Quantity: 1}: nil, {Quantity: 2, Price: 100}: nil,
		{}: ErrNoOrder, {Quantity: -1, Price: 100}: ErrNoOrder, {Quantity: 1, Price: -100}: ErrNoOrder,
	} {
		assert.Equal(t, want, o.check(), "%+v", o)
	}
}
