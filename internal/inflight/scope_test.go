package inflight

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

const testXID = "tc:8091:42"

// enterHandler returns the context and scope of a handler that serves the call at path in a checked transaction.
func enterHandler(t *testing.T, path string) (context.Context, *Scope) {
	return Enter(xid.NewContext(t.Context(), testXID), ext.Call{XID: testXID, Path: path, Checked: true})
}

func TestAReceiptHasTheAcceptedWork(t *testing.T) {
	ctx, s := enterHandler(t, "3.")
	mark, _ := ext.ParseMark(s.Mark())
	s.Registered()
	s.Unmarked()
	s.Registered()
	accepted := ext.Work{Scope: 7, Branches: 2}
	NewCall(ctx).Accept(ext.Receipt{Scopes: []ext.Work{accepted}, Folded: ext.Digest{Count: 2, Sum: 9}, Unverified: []string{"3.1.1."}})
	NewCall(ctx).Accept(ext.Receipt{Scopes: []ext.Work{accepted}})
	NewCall(ctx) // This call never gets a reply.
	unverified := NewCall(ctx)
	unverified.Unverified()
	broken := NewCall(ctx)
	broken.Accept(ext.Receipt{Scopes: []ext.Work{{Scope: 8, Branches: 1}}})
	broken.Withdraw()

	// The path "0." signals the unmarked branch.
	r, err := s.End(ctx)
	require.NoError(t, err)
	assert.Equal(t, ext.Receipt{
		Transaction: 42, Scopes: []ext.Work{{Scope: mark.Scope, Branches: 1}, accepted},
		Folded: ext.Digest{Count: 2, Sum: 9}, Unverified: []string{"0.", "3.1.1.", unverified.Path},
	}, r)

	late, ok := ext.ParseMark(s.Mark())
	assert.True(t, ok)
	assert.NotEqual(t, mark.Scope, late.Scope, "the receipt does not cover a write after the reply")
	assert.ErrorIs(t, s.Go(ctx, nil), errEnded)
}

func TestEachRunOfAHandlerHasItsOwnMark(t *testing.T) {
	_, first := enterHandler(t, "1.")
	_, second := enterHandler(t, "1.")
	assert.NotEqual(t, first.Mark(), second.Mark())
}

func TestNothingIsMarkedIfTheInitiatorTakesNoReceipts(t *testing.T) {
	ctx, s := enterHandler(t, "")
	_, compared := ext.ParseMark(s.Mark())
	assert.False(t, compared)
	trail, _ := ext.ParseTrailMark(s.Mark())
	assert.NotEmpty(t, trail)
	assert.Equal(t, trail, NewCall(ctx).Trail)
	assert.Empty(t, NewCall(ctx).Path)
}

func TestAScopeEndsAtAnotherTransaction(t *testing.T) {
	ctx, _ := enterHandler(t, "1.")
	assert.Nil(t, ScopeOf(xid.NewContext(ctx, "tc:8091:43")))
	assert.Nil(t, ScopeOf(xid.NewContext(ctx, "")))
}

func TestAPathSurvivesAnyNumberOfHops(t *testing.T) {
	path := "1."
	for range 100 {
		ctx, _ := enterHandler(t, path)
		path = ext.ParseCall(NewCall(ctx).String()).Path
	}
	assert.InDelta(t, ext.MaxPath, len(path), 4)
}

func TestOnlyAWriteThatMayStillCommitFailsTheReply(t *testing.T) {
	for _, ctxErr := range []error{nil, context.Canceled} {
		ctx, s := enterHandler(t, "1.")
		op, err := s.StartWrite(testXID, "the credit")
		require.NoError(t, err)
		op.AbortsWith(func() error { return ctxErr })
		_, err = s.End(ctx)
		assert.Equal(t, ctxErr == nil, err != nil)
	}
}

func TestTheStackOfAPanicStaysOutOfTheReply(t *testing.T) {
	ctx, s := enterHandler(t, "1.")
	require.NoError(t, s.Go(ctx, func(context.Context) error { panic("nil map") }))
	assert.EqualError(t, s.Wait(ctx), "a function of tm.Go failed: panic: nil map")
}
