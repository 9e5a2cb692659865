package rocketmq

import (
	"context"
	"testing"

	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
)

func TestHandlersRespectGlobalLocks(t *testing.T) {
	var plain, committed primitive.MessageExt
	committed.WithProperty(branchKey, "1")
	for _, m := range []*primitive.MessageExt{&plain, &committed} {
		ctx, err := Context(t.Context(), m, carry.Policy{})
		require.NoError(t, err)
		assert.True(t, sqlctx.IsCallback(ctx))
	}
}

func TestSendNowFromARunInAStepCarriesTheSaga(t *testing.T) {
	var handler context.Context
	p := &Producer{sender: fakeSender(func(m *primitive.MessageExt) (err error) {
		handler, err = Context(t.Context(), m, carry.Policy{})
		return err
	})}
	const saga, run = "127.0.0.1:8091:1", "127.0.0.1:8091:2"
	_, err := p.SendNow(xid.Within(xid.NewContext(t.Context(), run), xid.Enclosure{XID: saga, BranchType: xid.TypeSaga}), primitive.NewMessage("news", nil))
	require.NoError(t, err)
	assert.Equal(t, saga, xid.Active(handler))
	assert.Equal(t, xid.TypeSaga, xid.ActiveType(handler))
}
