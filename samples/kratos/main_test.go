package main

import (
	"context"
	"errors"
	"testing"

	kerrors "github.com/go-kratos/kratos/v2/errors"
	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/samples/internal/demo/demotest"
	"github.com/qiao-tx/qiao/tm"
)

func TestShop(t *testing.T) { demotest.Run(t, start) }

// Without the middleware, Kratos would reply with the first Kratos error that it finds among the joined errors. Here
// that is errNoMoney, which would hide the failed rollback.
func TestAFailedRollbackIsNotReportedAsARefusal(t *testing.T) {
	_, err := transactionErrors(func(context.Context, any) (any, error) {
		return nil, errors.Join(errNoMoney, tm.ErrLockConflict, tm.ErrHeuristic)
	})(t.Context(), nil)
	assert.Equal(t, "OUTCOME_UNKNOWN", kerrors.Reason(err))
}
