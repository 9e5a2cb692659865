package wrap_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// The error must tell an operator the likely reason why a phase-two request took too long, and not only that a deadline
// was exceeded.
func TestUnansweredSaysWhatADeadlineMeans(t *testing.T) {
	t.Parallel()
	over := fmt.Errorf("the rows are still being put back: %w", context.DeadlineExceeded)
	err := wrap.Unanswered(over)
	require.ErrorContains(t, err, "the database did not answer in time, perhaps because another session has a lock there: the rows are still")
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorContains(t, wrap.Unanswered(context.Canceled), "perhaps because another session has a lock")
	other := errors.New("duplicate key")
	require.Equal(t, other, wrap.Unanswered(other))
	require.NoError(t, wrap.Unanswered(nil))
}

// Also must not repeat a cleanup error that the main error already includes, because duplicate lines make a log harder
// to read.
func TestAnErrorIsToldOnce(t *testing.T) {
	t.Parallel()
	readOnly := errors.New("the database is read-only")
	failed := fmt.Errorf("before image: %w", readOnly)
	require.Equal(t, failed, wrap.Also(failed, readOnly))
	require.EqualError(t, wrap.Also(failed, errors.New("closed")), "before image: the database is read-only\nclosed")
	require.Equal(t, readOnly, wrap.Also(nil, readOnly))
}
