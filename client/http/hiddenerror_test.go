package http_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	nethttp "net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/client/internal/httpreply"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// replyingWith starts a service that replies like the Java starter. "#" in receipt stands for the transaction's number.
func replyingWith(t *testing.T, status int, receipt string) string {
	return listen(t, nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		w.Header().Set(carry.KeyReceipt, strings.ReplaceAll(receipt, "#", fmt.Sprint(xid.ID(r.Header.Get(xid.Key)))))
		w.WriteHeader(status)
		_, _ = io.WriteString(w, `{"code":500}`)
	}))
}

const soldOut = "#, # threw SoldOutException"

// collectHazards returns a context whose hazard reports are collected in the returned queue.
func collectHazards(ctx context.Context) (context.Context, *hazard.Queue) {
	c := &hazard.Client{Logger: slog.New(slog.DiscardHandler)}
	return hazard.NewContext(ctx, c), &c.Unsent
}

func TestAHiddenErrorIsReported(t *testing.T) {
	l := openLedger(t, "TCC", true)
	ctx, reports := collectHazards(t.Context())
	take := put(ours, replyingWith(t, 200, soldOut)+"/take")
	require.ErrorIs(t, l.app.TM().Run(ctx, tm.Options{BusinessKey: "order-7"}, take), tm.ErrHiddenError)
	found := reports.Take()
	require.Len(t, found, 1)
	assert.Equal(t, ext.HazardRefused, found[0].Kind)
	assert.Regexp(t, `PUT \S+/take .* SoldOutException`, found[0].Cause)
	assert.Regexp(t, `^PUT \S+/take$`, found[0].Call)
	assert.Equal(t, "order-7", found[0].BusinessKey)
}

func TestAHiddenErrorPreventsTheCommit(t *testing.T) {
	for _, checked := range []bool{false, true} {
		l := openLedger(t, "AT", checked)
		take := put(ours, replyingWith(t, 200, soldOut)+"/take")
		attempts := 0
		err := l.app.TM().Run(t.Context(), tm.Options{Retries: 3}, func(ctx context.Context) error {
			attempts++
			return errors.Join(l.add(ctx), take(ctx))
		})
		require.ErrorIs(t, err, tm.ErrHiddenError)
		assert.Regexp(t, `/take .* SoldOutException.*tm.AcceptErrors`, err)
		assert.Equal(t, 1, attempts)
		assert.Equal(t, "refused-commit", l.hazard.Load())
		l.requireEntries(t, 0)
	}
}

func TestAHandledErrorIsNotReported(t *testing.T) {
	for _, checked := range []bool{false, true} {
		l := openLedger(t, "TCC", checked)
		run := func(fn carrytest.Func) error { return l.app.TM().Run(t.Context(), tm.Options{}, fn) }
		take := put(ours, replyingWith(t, 200, soldOut))
		accepting := func(ctx context.Context) error { return take(tm.AcceptErrors(ctx)) }

		require.NoError(t, run(accepting))
		require.NoError(t, run(put(ours, listen(t, joined(handle(accepting, "ok"))))), "a handler accepts it")
		err := run(func(ctx context.Context) error { return errors.Join(take(ctx), carrytest.ErrRefused) })
		require.ErrorIs(t, err, carrytest.ErrRefused)
		require.NotErrorIs(t, err, tm.ErrHiddenError)
		require.NoError(t, run(func(ctx context.Context) error {
			assert.Error(t, put(ours, replyingWith(t, 500, soldOut))(ctx))
			return nil
		}), "the caller has seen the failure")
		require.NoError(t, run(put(ours, replyingWith(t, 200, "#, 1# threw SoldOutException, # waited, # other x"))), "other notes")
		assert.Empty(t, l.hazard.Load())
	}
}

func TestAHiddenErrorBesideAnOrphanIsReportedOnce(t *testing.T) {
	for _, checked := range []bool{false, true} {
		l := openLedger(t, "TCC", checked)
		ctx, reports := collectHazards(t.Context())
		orphan := put(ours, listen(t, joined(handle(func(ctx context.Context) error { return errors.Join(l.add(ctx), carrytest.ErrRefused) }, ""))))
		err := l.app.TM().Run(ctx, tm.Options{}, func(ctx context.Context) error {
			assert.Error(t, orphan(ctx))
			return put(ours, replyingWith(t, 200, soldOut))(ctx)
		})
		assert.ErrorIs(t, err, tm.ErrHiddenError)
		assert.Len(t, reports.Take(), 1)
		l.requireEntries(t, 0)
	}
}

func TestARepeatedCommitReportsAHiddenErrorOnce(t *testing.T) {
	l := openLedger(t, "TCC", true)
	ctx, reports := collectHazards(t.Context())
	tx, err := l.app.TM().Begin(ctx, tm.Options{})
	require.NoError(t, err)
	require.NoError(t, carrytest.CallThatHidesAnError(xid.NewContext(ctx, tx.XID())))
	require.ErrorIs(t, tx.Commit(ctx), tm.ErrHiddenError)
	require.ErrorIs(t, tx.Commit(ctx), tm.ErrHiddenError)
	assert.Len(t, reports.Take(), 1)
}

func TestAHiddenErrorPassesServicesInBetween(t *testing.T) {
	stock := replyingWith(t, 200, soldOut)
	take := put(ours, stock+"/take")
	nameOf := func(address string) string { return "PUT " + strings.TrimPrefix(address, "http://") + "/take" }
	streaming := listen(t, joined(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		assert.NoError(t, take(r.Context()))
		w.(nethttp.Flusher).Flush()
	}))

	t.Run("in the final receipt", func(t *testing.T) {
		carrytest.HiddenErrors(t, func(fn carrytest.Func) carrytest.Func { return put(ours, listen(t, joined(handle(fn, "ok")))) })
	})
	t.Run("in the provisional receipt", func(t *testing.T) {
		ctx, tx := carrytest.Begin(t, true)
		response, err := open(ctx, ours, streaming)
		require.NoError(t, err)
		defer response.Body.Close()
		assert.Equal(t, ext.HiddenError{Exception: "SoldOutException", Call: nameOf(stock)}, tx.HiddenError())
	})
	t.Run("in the trailer", func(t *testing.T) {
		ctx, tx := carrytest.Begin(t, true)
		require.NoError(t, put(ours, listen(t, joined(func(w nethttp.ResponseWriter, r *nethttp.Request) {
			w.(nethttp.Flusher).Flush()
			assert.NoError(t, take(r.Context()))
		})))(ctx))
		assert.Equal(t, nameOf(stock), tx.HiddenError().Call)
	})
	t.Run("through a proxy without the transport", func(t *testing.T) {
		ctx, tx := carrytest.Begin(t, true)
		proxy := listen(t, joined(proxyTo(stock, nil)))
		require.NoError(t, put(ours, proxy+"/take")(ctx))
		assert.Equal(t, ext.HiddenError{Exception: "SoldOutException", Call: nameOf(proxy)}, tx.HiddenError())
	})
	t.Run("only the first of several", func(t *testing.T) {
		ctx, tx := carrytest.Begin(t, true)
		require.NoError(t, take(ctx))
		require.NoError(t, put(ours, replyingWith(t, 200, "#, # threw Other"))(ctx))
		assert.Equal(t, "SoldOutException", tx.HiddenError().Exception)
	})
}

func TestAShortenedReceiptKeepsItsHiddenError(t *testing.T) {
	receipt := ext.Receipt{Transaction: 42}
	for i := range uint64(50) {
		receipt.Scopes = append(receipt.Scopes, ext.Work{Scope: 1<<60 + i, Branches: 1})
	}
	const room = 4096 - 160 - len("Cookie: \r\n")
	hidden := ext.HiddenError{Exception: strings.Repeat("E", 100), Call: strings.Repeat("c", 100)}
	for left, want := range map[int]ext.HiddenError{
		500: hidden, 250: {Exception: hidden.Exception}, 120: {Exception: "Exception"}, 80: {},
	} {
		value := httpreply.Fit(hidden.AppendTo(receipt.String()), nethttp.Header{"Cookie": {strings.Repeat("x", room-left)}})
		assert.LessOrEqual(t, len(value), left)
		first, note, _ := strings.Cut(value, ",")
		short, ok := ext.ParseReceipt(first)
		require.True(t, ok, value)
		assert.EqualValues(t, 50, uint64(len(short.Scopes))+short.Folded.Count)
		got, _ := ext.ParseHiddenError(note, 42)
		assert.Equal(t, want, got, left)
	}
}
