package tm_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// keyCoordinator gives out call keys. Another attempt has the key "call/0", unless holder is StatusUnKnown.
type keyCoordinator struct {
	*recorder
	holder protocol.GlobalStatus
	// keys has the call key of each begin request.
	keys []string
}

func (c *keyCoordinator) Begin(ctx context.Context, name string, timeout time.Duration) (string, error) {
	request := &txlabel.CheckOf(ctx).CallKey
	c.keys = append(c.keys, request.Key)
	if request.Key == "call/0" && c.holder != protocol.StatusUnKnown {
		request.Holder = ext.Begun{KeyHolder: "other:1:1", Attempt: -1}
		return "", nil
	}
	if request.Key != "" {
		request.Holder = ext.Begun{Attempt: request.Attempt}
	}
	return c.recorder.Begin(ctx, name, timeout)
}

func (c *keyCoordinator) Status(context.Context, string) (protocol.GlobalStatus, error) {
	return c.holder, nil
}

func attemptOf(ctx context.Context, repeat bool) context.Context {
	return inflight.WithAttempt(ctx, ext.CallID{ID: "call", Repeat: repeat}, time.Second)
}

// registerBranch fails as the registration of a branch would.
func registerBranch(ctx context.Context) error {
	return inflight.AttemptOf(ctx).AdmitBranch(xid.Active(ctx))
}

func TestARepeatedCallWritesOnlyAfterARollback(t *testing.T) {
	for holder, want := range map[protocol.GlobalStatus]error{
		protocol.StatusRollbacked: nil, protocol.StatusTimeoutRollbacked: nil,
		protocol.StatusBegin: tm.ErrRepeatedCall, protocol.StatusRollbacking: tm.ErrRepeatedCall,
		protocol.StatusAsyncCommitting: tm.ErrRepeatedCall, protocol.StatusCommitted: tm.ErrRepeatedCall,
		protocol.StatusRollbackFailed: tm.ErrRepeatedCall, protocol.StatusFinished: tm.ErrRepeatedCall,
	} {
		synctest.Test(t, func(t *testing.T) {
			m := tm.New(&keyCoordinator{recorder: newRecorder(), holder: holder})
			ctx := attemptOf(t.Context(), true)
			assert.ErrorIs(t, m.Run(ctx, tm.Options{}, registerBranch), want, holder)
			assert.NoError(t, m.Run(sqlctx.Callback(ctx), tm.Options{}, registerBranch), "a saga's step always runs")
		})
	}
}

func TestTheFirstAttemptSendsOneRequestForEachBegin(t *testing.T) {
	c := &keyCoordinator{recorder: newRecorder()}
	m, ctx := tm.New(c), attemptOf(t.Context(), false)
	assert.ErrorIs(t, m.Run(ctx, tm.Options{}, func(context.Context) error { return errBusiness }), errBusiness)
	assert.NoError(t, m.Run(ctx, tm.Options{}, registerBranch))
	assert.NoError(t, m.Run(ctx, tm.Options{}, registerBranch))
	assert.Equal(t, []string{"call/0", "call/1", ""}, c.keys)
}

func TestAKeyWhoseBeginWasLostIsUsedAgain(t *testing.T) {
	c := &keyCoordinator{recorder: newRecorder()}
	c.rollback = protocol.StatusFinished
	m, ctx := tm.New(c), attemptOf(t.Context(), false)
	for range 2 {
		assert.ErrorIs(t, m.Run(ctx, tm.Options{}, func(context.Context) error { return errBusiness }), errBusiness)
	}
	assert.Equal(t, []string{"call/0", "call/0"}, c.keys)
}

func TestWithoutCallKeysARepetitionOnlyReads(t *testing.T) {
	m := tm.New(newRecorder())
	assert.NoError(t, m.Run(attemptOf(t.Context(), false), tm.Options{}, registerBranch))
	assert.NoError(t, m.Run(attemptOf(t.Context(), true), tm.Options{}, func(context.Context) error { return nil }))
	requirePointer(t, m.Run(attemptOf(t.Context(), true), tm.Options{}, func(context.Context) error { return errBusiness }), "tmerrrepeatedcall")
	assert.ErrorIs(t, m.Run(attemptOf(t.Context(), true), tm.Options{}, registerBranch), tm.ErrRepeatedCall)
}
