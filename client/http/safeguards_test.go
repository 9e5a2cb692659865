package http_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/tm"
)

// requireEntries waits until phase two has left the expected number of entries.
func (l *ledger) requireEntries(t *testing.T, want int64) {
	t.Helper()
	require.Eventually(t, func() bool { return l.entries() == want }, time.Minute, time.Millisecond)
}

func through(base nethttp.RoundTripper) nethttp.RoundTripper { return &qiaohttp.Transport{Base: base} }

// abandoning returns a function that abandons a call once it has reached the handler, and calls l.add as a fallback.
// The handler waits until the ledger has logged a hazard, and then runs the function afterHazard.
func abandoning(t *testing.T, l *ledger, afterHazard carrytest.Func) carrytest.Func {
	arrived := make(chan struct{})
	slow := put(ours, listen(t, joined(handle(func(ctx context.Context) error {
		close(arrived)
		select {
		case <-l.logged:
		case <-time.After(5 * time.Second):
			assert.Fail(t, "the running call was not reported")
		}
		return afterHazard(ctx)
	}, "ok")))+"/take")
	return func(ctx context.Context) error {
		go func() { _ = slow(ctx) }()
		<-arrived
		return l.add(ctx)
	}
}

func TestACallThatIsStillRunning(t *testing.T) {
	opts := tm.Options{BusinessKey: "order-7"}
	for _, checked := range []bool{false, true} {
		t.Run(fmt.Sprint("in the initiator, checked=", checked), func(t *testing.T) {
			l := openLedger(t, "AT", checked)
			err := l.app.TM().Run(t.Context(), opts, abandoning(t, l, l.add))
			require.ErrorIs(t, err, tm.ErrRollbackOnly)
			assert.Regexp(t, `the call PUT \S+/take was still running.*"order-7"`, err)
			l.requireEntries(t, 0)
		})
		t.Run(fmt.Sprint("in a handler, checked=", checked), func(t *testing.T) {
			l := openLedger(t, "AT", checked)
			err := l.app.TM().Run(t.Context(), opts, put(ours, listen(t, joined(handle(abandoning(t, l, l.add), "ok")))))
			require.ErrorContains(t, err, "/take was still running")
			l.requireEntries(t, 0)
		})
	}
}

// A cancelled call must not count as running. For example, the slower request of a hedged read may not have returned
// yet.
func TestACancelledCallIsNotRunning(t *testing.T) {
	l := openLedger(t, "TCC", true)
	sent := make(chan struct{})
	committing := make(chan struct{})
	slow := put(through(roundTripper(func(r *nethttp.Request) (*nethttp.Response, error) {
		close(sent)
		<-committing
		time.Sleep(50 * time.Millisecond) // If the commit takes longer than this, the test proves less.
		return nil, r.Context().Err()
	})), "http://stock")
	hook := tm.Hook{BeforeCommit: func(context.Context, tm.Info) { close(committing) }}
	require.NoError(t, l.app.TM().Run(t.Context(), tm.Options{Hooks: []tm.Hook{hook}}, func(ctx context.Context) error {
		hedged, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() { _ = slow(hedged) }()
		<-sent
		return l.add(ctx)
	}))
	assert.Empty(t, l.hazard.Load())
}

// once runs fn only for the first request, like a service that keeps its idempotency records in memory.
func once(fn carrytest.Func) carrytest.Func {
	var done atomic.Bool
	return func(ctx context.Context) error {
		if done.Swap(true) {
			return nil
		}
		return fn(ctx)
	}
}

var keyed = roundTripper(func(r *nethttp.Request) (*nethttp.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Idempotency-Key", "order-7")
	return ours.RoundTrip(r)
})

// conflictingOnce returns a function that runs fn. Its first call then fails with a lock conflict.
func conflictingOnce(fn carrytest.Func) carrytest.Func {
	conflict := once(func(context.Context) error { return tm.ErrLockConflict })
	return func(ctx context.Context) error { return errors.Join(fn(ctx), conflict(ctx)) }
}

func TestARetryThatGetsAStoredReply(t *testing.T) {
	type fn = carrytest.Func
	retrying := func(call fn) fn {
		return func(ctx context.Context) error {
			if call(ctx) == nil {
				return nil
			}
			return call(ctx)
		}
	}
	for name, flow := range map[string]func(t *testing.T, add fn) fn{
		"after a lost reply": func(t *testing.T, add fn) fn {
			return retrying(put(keyed, listen(t, joined(losingFirstReply(once(add))))))
		},
		"without a key, after a repeated request": func(t *testing.T, add fn) fn {
			return put(through(twice(nethttp.DefaultTransport)), listen(t, joined(handle(once(add), "ok"))))
		},
		"without a key, after a conflict": func(t *testing.T, add fn) fn {
			return conflictingOnce(put(ours, listen(t, joined(handle(once(add), "ok")))))
		},
		"in the middle of a chain": func(t *testing.T, add fn) fn {
			last := put(keyed, listen(t, joined(handle(once(add), "ok"))))
			return conflictingOnce(put(ours, listen(t, joined(handle(func(ctx context.Context) error { return errors.Join(last(ctx), add(ctx)) }, "ok")))))
		},
		"with its receipt": func(t *testing.T, add fn) fn {
			return conflictingOnce(put(ours, listen(t, caching(joined(handle(add, "ok"))))))
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := openLedger(t, "TCC", true)
			require.ErrorContains(t, l.app.TM().Run(t.Context(), tm.Options{Retries: 3}, flow(t, l.add)), "may be a stored one")
			l.requireEntries(t, 0)
		})
	}
}

func TestARetryThatDoesItsWorkAgainCommits(t *testing.T) {
	l := openLedger(t, "TCC", true)
	write := put(keyed, listen(t, joined(handle(l.add, "ok"))))
	read := put(ours, listen(t, joined(handle(doNothing, "ok"))))
	cached := get(keyed, listen(t, caching(joined(handle(doNothing, "ok")))))
	java := put(keyed, listen(t, connectJava(t, l.address).writing()))
	require.NoError(t, l.app.TM().Run(t.Context(), tm.Options{Retries: 1}, conflictingOnce(func(ctx context.Context) error {
		return errors.Join(read(ctx), cached(ctx), java(ctx), write(ctx))
	})))
	assert.Empty(t, l.hazard.Load())
	l.requireEntries(t, 1)
}

func TestARetryMayFindThatItsWorkIsDone(t *testing.T) {
	for query, stored := range map[string]bool{
		"SELECT COUNT(*) FROM entry":                               false,
		"INSERT INTO entry (id) VALUES (7) ON CONFLICT DO NOTHING": false,
		"SELECT COUNT(*) FROM login":                               true,
	} {
		l := openLedger(t, "AT", true)
		outside := datasource.AllowLocal(t.Context())
		_, err := l.db.ExecContext(outside, "CREATE TABLE login (id BIGINT PRIMARY KEY)")
		require.NoError(t, err)
		create := once(l.add)
		call := put(ours, listen(t, joined(handle(func(ctx context.Context) error {
			_, err := l.db.ExecContext(ctx, query)
			return errors.Join(err, create(ctx))
		}, "ok"))))
		attempts := 0
		err = l.app.TM().Run(t.Context(), tm.Options{Retries: 2}, conflictingOnce(func(ctx context.Context) error {
			attempts++
			if attempts == 2 { // Another request has created the row after the rollback.
				_, err := l.db.ExecContext(outside, "INSERT INTO entry (id) VALUES (7)")
				require.NoError(t, err)
			}
			return call(ctx)
		}))
		if stored {
			assert.ErrorContains(t, err, "may be a stored one", query)
		} else {
			assert.NoError(t, err, query)
		}
	}
}

// The second attempt receives a reply that its own lost request has stored in the database. The transaction must still
// succeed.
func TestARetryGoesOnAfterASuspectReply(t *testing.T) {
	l := openLedger(t, "TCC", true)
	var requests atomic.Int32
	call := put(keyed, listen(t, joined(handle(func(ctx context.Context) error {
		switch requests.Add(1) {
		case 2:
			return errors.Join(l.add(ctx), carrytest.ErrRefused)
		case 3:
			return nil
		}
		return l.add(ctx)
	}, "ok"))))
	require.NoError(t, l.app.TM().Run(t.Context(), tm.Options{Retries: 2}, conflictingOnce(func(ctx context.Context) error {
		if call(ctx) == nil {
			return nil
		}
		return call(ctx)
	})))
	l.requireEntries(t, 1)
}

// Under HTTP/1.0, a reply ends when its connection closes. So the partial reply of a killed process would look
// complete.
func TestAReplyOverHTTP10WaitsForItsHandler(t *testing.T) {
	flushed := func(t *testing.T, checked bool, minor int, method, header, value string) bool {
		reply := httptest.NewRecorder()
		service := joined(func(w nethttp.ResponseWriter, _ *nethttp.Request) {
			w.Header().Set(header, value)
			w.(nethttp.Flusher).Flush()
		})
		proxy := through(roundTripper(func(r *nethttp.Request) (*nethttp.Response, error) {
			r = r.Clone(t.Context())
			r.Method = method
			r.ProtoMinor = minor
			service.ServeHTTP(reply, r)
			return reply.Result(), nil
		}))
		l := openLedger(t, "TCC", checked)
		require.NoError(t, l.app.TM().Run(t.Context(), tm.Options{}, put(proxy, "http://stock")))
		require.NoError(t, l.app.Close(t.Context()))
		return reply.Flushed
	}
	assert.False(t, flushed(t, true, 0, "POST", "Content-Type", "text/plain"))
	assert.False(t, flushed(t, false, 0, "POST", "Content-Type", "text/plain"))
	assert.True(t, flushed(t, true, 1, "POST", "Content-Type", "text/plain"))
	assert.True(t, flushed(t, true, 0, "GET", "Content-Type", "text/plain"))
	assert.False(t, flushed(t, true, 0, "POST", "Content-Type", "text/event-stream; charset=utf-8"))
	assert.False(t, flushed(t, true, 0, "POST", "X-Accel-Buffering", "no"))
	assert.True(t, flushed(t, false, 0, "POST", "Content-Type", "text/event-stream; charset=utf-8"))
	assert.True(t, flushed(t, false, 0, "POST", "X-Accel-Buffering", "no"))
}

func TestALongReplyOverHTTP10WaitsForItsHandler(t *testing.T) {
	ctx, _ := carrytest.Begin(t, true)
	reply := httptest.NewRecorder()
	service := joined(func(w nethttp.ResponseWriter, _ *nethttp.Request) {
		_, err := w.Write(make([]byte, 2<<20))
		assert.NoError(t, err)
		assert.Zero(t, reply.Body.Len())
	})
	proxy := through(roundTripper(func(r *nethttp.Request) (*nethttp.Response, error) {
		r = r.Clone(t.Context())
		r.ProtoMinor = 0
		service.ServeHTTP(reply, r)
		return reply.Result(), nil
	}))
	require.NoError(t, put(proxy, "http://stock")(ctx))
	assert.Equal(t, 2<<20, reply.Body.Len())
}

// buffering imitates nginx with HTTP/1.0: it forwards the output of next as a complete reply, even if next panics.
func buffering(next nethttp.Handler) nethttp.HandlerFunc {
	return func(w nethttp.ResponseWriter, r *nethttp.Request) {
		reply := httptest.NewRecorder()
		defer func() {
			_ = recover()
			w.Header()["Qiao-Receipt"] = reply.Result().Header["Qiao-Receipt"]
			w.WriteHeader(reply.Code)
		}()
		next.ServeHTTP(reply, r)
	}
}

func streamingBehindAProxy(t *testing.T, then func(context.Context, nethttp.ResponseWriter)) carrytest.Func {
	return put(ours, listen(t, buffering(joined(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		_, _ = io.WriteString(w, "ok")
		w.(nethttp.Flusher).Flush()
		then(r.Context(), w)
	})))+"/take")
}

func TestAHandlerThatFailsAfterItsReplyBegan(t *testing.T) {
	type fn = carrytest.Func
	const orphan, failed = "orphan-branch", `/take"`
	for name, s := range map[string]scenario{
		"panic": {0, orphan, failed, func(t *testing.T, _ fn) fn {
			return streamingBehindAProxy(t, func(context.Context, nethttp.ResponseWriter) { panic("broken") })
		}},
		"task": {1, orphan, failed, func(t *testing.T, add fn) fn {
			return streamingBehindAProxy(t, func(ctx context.Context, _ nethttp.ResponseWriter) {
				assert.NoError(t, tm.Go(ctx, func(ctx context.Context) error { return errors.Join(add(ctx), carrytest.ErrRefused) }))
			})
		}},
		"a caller that sees it and falls back": {1, "", "", func(t *testing.T, add fn) fn {
			call := put(ours, listen(t, joined(func(w nethttp.ResponseWriter, _ *nethttp.Request) {
				w.(nethttp.Flusher).Flush()
				panic(nethttp.ErrAbortHandler)
			})))
			return func(ctx context.Context) error {
				assert.Error(t, call(ctx))
				return add(ctx)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) { s.run(t, "TCC") })
	}
}

func TestAStatusAfterTheReplyBegan(t *testing.T) {
	recovered := func(_ context.Context, w nethttp.ResponseWriter) { w.WriteHeader(nethttp.StatusInternalServerError) }
	err := openLedger(t, "TCC", true).app.TM().Run(t.Context(), tm.Options{}, streamingBehindAProxy(t, recovered))
	require.ErrorIs(t, err, tm.ErrMismatch)
}

func TestTheCallsOfAStreamingHandlerAreCompared(t *testing.T) {
	l := openLedger(t, "AT", true)
	run := func(via nethttp.RoundTripper) error {
		call := put(via, listen(t, joined(handle(l.add, "ok"))))
		return l.app.TM().Run(t.Context(), tm.Options{BusinessKey: "order-7"},
			streamingBehindAProxy(t, func(ctx context.Context, _ nethttp.ResponseWriter) { assert.NoError(t, call(ctx)) }))
	}
	require.NoError(t, run(ours))
	err := run(through(twice(nethttp.DefaultTransport)))
	require.ErrorIs(t, err, tm.ErrMismatch)
	assert.Regexp(t, `branch \d+ of ledger:.* in table entry, behind the call "PUT \S+/take" \(business key "order-7"\)`, err)
	l.requireEntries(t, 1)
}

func TestATaskAfterADeferredCancel(t *testing.T) {
	run := func(t *testing.T, limit time.Duration, task carrytest.Func) error {
		return openLedger(t, "TCC", true).app.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			cancelled := make(chan struct{})
			defer close(cancelled)
			ctx, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			return tm.Go(ctx, func(ctx context.Context) error {
				<-cancelled
				return task(ctx)
			})
		})
	}
	works := func(ctx context.Context) error { return ctx.Err() }
	t.Run("goes on", func(t *testing.T) { require.NoError(t, run(t, time.Minute, works)) })
	t.Run("keeps its deadline", func(t *testing.T) {
		err := run(t, 10*time.Millisecond, func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}
