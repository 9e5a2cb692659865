//go:build linux

package dubbojava

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	dubboclient "dubbo.apache.org/dubbo-go/v3/client"
	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol"
	"dubbo.apache.org/dubbo-go/v3/server"
	hessian "github.com/apache/dubbo-go-hessian2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

const deskInterface = "qiao.dubbo.Desk"

// testExceptions checks that a Java exception is an error for every type of reply, in every kind of context.
func (w *world) testExceptions(t *testing.T) {
	tx, err := w.app.TM().Begin(t.Context(), tm.Options{Name: "go-exceptions", Timeout: patience})
	require.NoError(t, err)
	defer func() { assert.NoError(t, tx.Rollback(t.Context())) }()
	contexts := map[string]context.Context{
		"outside": t.Context(), "transaction": xid.NewContext(t.Context(), tx.XID()),
		"confirm": xid.Settling(t.Context(), tx.XID()), "delivery": inflight.WithDelivery(t.Context()),
	}
	for over := range javaPorts {
		desk := dial(t, over, deskInterface)
		c, err := dubboclient.NewClient(dubboclient.SetClientApplication(application()), dubboclient.WithClientRequestTimeout(patience))
		require.NoError(t, err)
		generic, err := c.NewGenericService(deskInterface, dubboclient.WithURL(address(over, javaPorts)),
			dubboclient.WithProtocol(over), dubboclient.WithFilter(dubbo.ConsumerFilter))
		require.NoError(t, err)

		for where, ctx := range contexts {
			for _, exception := range []string{"IllegalStateException", "SoldOut"} {
				for method, reply := range map[string]any{
					"text": new(string), "number": new(int64), "list": new([]string), "map": new(map[any]any), "nothing": new(struct{}),
				} {
					err := desk.CallUnary(ctx, []any{exception}, reply, method)
					assert.ErrorContains(t, err, "sold out", "%s, %s, %s, %s", over, where, exception, method)
					assert.Empty(t, reply)
				}
				_, err := generic.Invoke(ctx, "nothing", []string{"java.lang.String"}, []hessian.Object{exception})
				assert.ErrorContains(t, err, "sold out", "%s, %s, %s, generic", over, where, exception)
			}
		}

		var text string
		var table map[any]any
		require.NoError(t, desk.CallUnary(t.Context(), []any{""}, &text, "text"), over)
		require.NoError(t, desk.CallUnary(t.Context(), []any{""}, &table, "map"), over)
		assert.Equal(t, "text", text, over)
		assert.Equal(t, map[any]any{"key": "text"}, table, over)
	}

	desk := dial(t, constant.TriProtocol, deskInterface)
	var before, after int64
	require.NoError(t, desk.CallUnary(t.Context(), []any{""}, &before, "number"))
	require.Error(t, desk.CallUnary(t.Context(), []any{"SoldOut"}, new(string), "text"))
	require.NoError(t, desk.CallUnary(t.Context(), []any{""}, &after, "number"))
	assert.Equal(t, before+2, after, "over triple, a handler's error is not retried")
}

// GoDesk is a Protobuf service that has sold out.
type GoDesk struct{ calls atomic.Int32 }

func (d *GoDesk) Message(context.Context, *wrapperspb.StringValue) (*wrapperspb.StringValue, error) {
	d.calls.Add(1)
	return nil, errors.New("sold out")
}

// testProtobufErrors checks that the error of a Protobuf service reaches a consumer in the other language.
func (w *world) testProtobufErrors(t *testing.T) {
	c, err := dubboclient.NewClient(dubboclient.SetClientApplication(application()), dubboclient.WithClientRequestTimeout(patience))
	require.NoError(t, err)
	javaDesk, err := c.DialWithInfo(deskInterface, &dubboclient.ClientInfo{InterfaceName: deskInterface, MethodNames: []string{"message"}},
		dubboclient.WithURL(address(constant.TriProtocol, javaPorts)), dubboclient.WithFilter(dubbo.ConsumerFilter))
	require.NoError(t, err)
	reply := new(wrapperspb.StringValue)
	require.NoError(t, javaDesk.CallUnary(t.Context(), []any{wrapperspb.String("")}, reply, "message"))
	assert.Equal(t, "text", reply.Value)
	assert.ErrorContains(t, javaDesk.CallUnary(t.Context(), []any{wrapperspb.String("SoldOut")}, reply, "message"), "sold out")

	ports := map[string]int{constant.TriProtocol: 50053}
	s, err := server.NewServer(server.SetServerApplication(application()),
		server.WithServerProtocol(protocol.WithTriple(), protocol.WithIp(testenv.NamespaceAddress), protocol.WithPort(ports[constant.TriProtocol])))
	require.NoError(t, err)
	goDesk := new(GoDesk)
	require.NoError(t, s.Register(goDesk, &common.ServiceInfo{InterfaceName: deskInterface, Methods: []common.MethodInfo{{
		Name: "message", Type: constant.CallUnary, ReqInitFunc: func() any { return new(wrapperspb.StringValue) },
		MethodFunc: func(ctx context.Context, args []any, _ any) (any, error) {
			return goDesk.Message(ctx, args[0].(*wrapperspb.StringValue))
		},
	}}}, server.WithInterface(deskInterface), server.WithFilter(dubbo.ProviderFilters)))
	ended := make(chan error, 1)
	go func() { ended <- s.Serve() }()
	for !s.GetServiceOptionsByInterfaceName(deskInterface).IsExport() {
		require.NoError(t, pause(ended))
	}
	require.NoError(t, awaitListening(ports, ended))
	answer := w.java.Do(javapeer.Command{"op": "message", "desk": address(constant.TriProtocol, ports)})
	assert.Contains(t, answer.Error, "sold out")
	assert.EqualValues(t, 1, goDesk.calls.Load())
}
