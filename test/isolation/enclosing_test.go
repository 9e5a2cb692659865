package isolation

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/tm"
)

// These tests are about a transaction that begins inside another transaction, and needs a row that the enclosing
// transaction has changed.

const addSalt = "INSERT INTO item VALUES (3, 'salt', 9, 0) ON CONFLICT DO NOTHING"

type step = func(context.Context) error

// inNew returns a step that runs next in a transaction of its own.
func (r *rivals) inNew(next step) step {
	return func(ctx context.Context) error {
		return r.manager.Run(ctx, tm.Options{Propagation: tm.RequiresNew}, next)
	}
}

// inService returns a step that makes an HTTP call to a handler that runs next.
func (r *rivals) inService(next step) step {
	server := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		assert.NoError(r, next(request.Context()))
	}), qiaohttp.Config{}))
	r.Cleanup(server.Close)
	return func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, nil)
		require.NoError(r, err)
		response, err := (&qiaohttp.Transport{Base: server.Client().Transport}).RoundTrip(request)
		if err != nil {
			return err
		}
		return response.Body.Close()
	}
}

func suspended(next step) step {
	return func(ctx context.Context) error {
		outside, _ := tm.Suspend(ctx)
		return next(outside)
	}
}

// The enclosing transaction cannot be decided before the inner one ends, so a wait would last for all of LockWait. The
// statement fails at once instead.
func TestAStatementDoesNotWaitForItsEnclosingTransaction(t *testing.T) {
	withRivals(t, datasource.Config{LockWait: time.Hour}, func(r *rivals) {
		var statement string
		skip := func(ctx context.Context) error {
			assert.Equal(r, lockConflict, rival{ctx: ctx, r: r, expectsConflicts: true}.count(statement), statement)
			return nil
		}
		for name, inner := range map[string]step{
			"RequiresNew":   r.inNew(skip),
			"twice":         r.inNew(r.inNew(skip)),
			"after Suspend": suspended(r.inNew(skip)),
			"with a call":   r.inNew(r.inService(skip)),
			"in a task": func(ctx context.Context) error {
				done := make(chan error, 1)
				require.NoError(r, tm.Go(ctx, func(ctx context.Context) error { done <- r.inNew(skip)(ctx); return nil }))
				return <-done
			},
			"in a handler":           r.inService(r.inNew(skip)),
			"suspended in a handler": r.inService(suspended(r.inNew(skip))),
		} {
			err := r.manager.Run(r.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
				require.EqualValues(r, 1, rival{ctx: ctx, r: r}.count(addSalt))
				require.EqualValues(r, 1, rival{ctx: ctx, r: r}.count(takeTea))
				began := time.Now()
				for _, statement = range []string{addSalt, takeTea} {
					require.NoError(r, inner(ctx), name)
				}
				require.Less(r, time.Since(began), patience/2, "%s: it has waited until half of its time was over", name)
				return errDeclined
			})
			require.ErrorIs(r, err, errDeclined)
		}
	})
}

// A transaction on another goroutine does not block the enclosing transaction. It can therefore wait for that decision,
// and gets the correct result.
func TestAConcurrentInnerTransactionWaits(t *testing.T) {
	withRivals(t, datasource.Config{LockWait: time.Hour}, func(r *rivals) {
		inserted := make(chan int64, 1)
		err := r.manager.Run(r.Context(), tm.Options{}, func(ctx context.Context) error {
			require.EqualValues(r, 1, rival{ctx: ctx, r: r}.count(addSalt))
			go func() {
				var n int64
				assert.NoError(r, r.inNew(func(ctx context.Context) error {
					n = rival{ctx: ctx, r: r}.count(addSalt)
					return nil
				})(context.WithoutCancel(ctx)))
				inserted <- n
			}()
			<-r.polls
			return errDeclined
		})
		require.ErrorIs(r, err, errDeclined)
		require.EqualValues(r, 1, <-inserted)
	})
}

// A handler that has already replied does not block its caller, so it can wait for the caller's decision.
func TestAHandlerThatHasRepliedWaits(t *testing.T) {
	withRivals(t, datasource.Config{LockWait: time.Hour}, func(r *rivals) {
		inserted := make(chan int64, 1)
		server := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
			w.WriteHeader(http.StatusNoContent)
			assert.NoError(r, http.NewResponseController(w).Flush())
			var n int64
			assert.NoError(r, r.inNew(func(ctx context.Context) error {
				n = rival{ctx: ctx, r: r}.count(addSalt)
				return nil
			})(context.WithoutCancel(request.Context())))
			inserted <- n
		}), qiaohttp.Config{}))
		defer server.Close()
		err := r.manager.Run(r.Context(), tm.Options{}, func(ctx context.Context) error {
			require.EqualValues(r, 1, rival{ctx: ctx, r: r}.count(addSalt))
			request, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, nil)
			require.NoError(r, err)
			response, err := (&qiaohttp.Transport{Base: server.Client().Transport}).RoundTrip(request)
			require.NoError(r, err)
			require.NoError(r, response.Body.Close())
			select {
			case <-r.polls:
			case n := <-inserted:
				inserted <- n
			}
			return errDeclined
		})
		require.ErrorIs(r, err, errDeclined)
		require.EqualValues(r, 1, <-inserted)
	})
}
