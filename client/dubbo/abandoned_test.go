package dubbo_test

import (
	"context"
	"testing"

	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/invocation"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// clientStream stands for the argument of a stream's handler, and for its connection.
type clientStream struct {
	triple_protocol.StreamingHandlerConn
}

func (s clientStream) Conn() triple_protocol.StreamingHandlerConn { return s }

func (clientStream) Spec() triple_protocol.Spec {
	return triple_protocol.Spec{StreamType: triple_protocol.StreamTypeClient}
}

// A cancelled stream does not count as abandoned, because its consumer may cancel it after reading enough.
func TestOnlyAUnaryCallOverTripleIsAbandoned(t *testing.T) {
	url, err := common.NewURL("tri://127.0.0.1:1/runner")
	require.NoError(t, err)
	provider, _ := extension.GetFilter(dubbo.ProviderFilter)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	for argument, want := range map[any]string{"word": "abandoned", clientStream{}: ""} {
		e := carrytest.Listen(t, nil)
		provider.Invoke(cancelled, base.NewBaseInvoker(url), invocation.NewRPCInvocation("Run", []any{argument}, map[string]any{xid.Key: e.XID}))
		require.Equal(t, want, e.String(), "%T", argument)
	}
}
