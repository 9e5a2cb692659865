package rollback

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/internal/undolog"
)

// If a phase-two request ends before the rows are restored, the rollback must continue, and the retried request must
// get its result.
func TestARollbackOutlivesItsRequest(t *testing.T) {
	a := newAttempts()
	started := make(chan struct{})
	finish := make(chan struct{})
	runs := 0
	work := func(ctx context.Context) error {
		runs++
		close(started)
		<-finish
		return ctx.Err()
	}
	request, end := context.WithCancel(t.Context())
	go func() {
		<-started
		end()
	}()
	require.ErrorIs(t, a.do(request, undolog.Key{BranchID: 1}, work), context.Canceled)
	again := a.joinOrStart(t.Context(), undolog.Key{BranchID: 1}, work)
	require.NoError(t, a.do(t.Context(), undolog.Key{BranchID: 2}, func(context.Context) error { return nil }), "other branches do not wait")
	close(finish)
	<-again.done
	require.NoError(t, again.err)
	assert.Equal(t, 1, runs)

	closing := make(chan struct{})
	go func() {
		<-closing
		a.close()
	}()
	err := a.do(t.Context(), undolog.Key{BranchID: 3}, func(ctx context.Context) error {
		close(closing)
		<-ctx.Done()
		return ctx.Err()
	})
	require.ErrorIs(t, err, context.Canceled, "closing the data source ends the work")
	require.ErrorIs(t, a.do(t.Context(), undolog.Key{BranchID: 4}, work), undolog.ErrClosed)
}
