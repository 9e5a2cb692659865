package sagaservice_test

import (
	"context"
	"testing"

	"dubbo.apache.org/dubbo-go/v3/client"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failover"
	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/invocation"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	hessian "github.com/apache/dubbo-go-hessian2"
	"github.com/apache/dubbo-go-hessian2/java_exception"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// thrower imitates Java's reply to a generic call over triple, which has an exception as its result.
type thrower struct{ base.BaseInvoker }

func (*thrower) Invoke(_ context.Context, inv base.Invocation) result.Result {
	*inv.ParameterRawValues()[0].(*any) = java_exception.NewIllegalStateException("sold out")
	return &result.RPCResult{}
}

// The filter must turn an exception in the result into an error, also outside of a transaction.
func TestExceptionsAsResults(t *testing.T) {
	url, err := common.NewURL("tri://127.0.0.1:1/test.thrower")
	require.NoError(t, err)
	filter, ok := extension.GetFilter(dubbo.ConsumerFilter)
	require.True(t, ok)
	var reply any
	inv := invocation.NewRPCInvocationWithOptions(invocation.WithMethodName(constant.Generic), invocation.WithParameterRawValues([]any{&reply}))
	answer := filter.Invoke(t.Context(), &thrower{*base.NewBaseInvoker(url)}, inv)
	require.ErrorContains(t, answer.Error(), "sold out")
	assert.Nil(t, reply)
}

// genericService is a reference whose Invoke dubbo-go fills in.
type genericService struct {
	Invoke func(ctx context.Context, method string, types []string, args []hessian.Object) (any, error) `dubbo:"$invoke"`
}

// dubbo-go's cluster layer must not retry a generic call that is part of a transaction.
func TestGenericCallsAreSentOnce(t *testing.T) {
	for name := range protocols() {
		t.Run(name, func(t *testing.T) {
			shop := &Shop{}
			iface := uniqueInterface("test.generic." + name)
			address := testenv.FreeAddress(t)
			serve(t, name, iface, address, shop)
			c, err := client.NewClient(client.SetClientApplication(application()), client.WithClientFilter(dubbo.ConsumerFilter))
			require.NoError(t, err)
			service := new(genericService)
			_, err = c.NewService(service, client.WithInterface(iface), client.WithURL(name+"://"+address), client.WithProtocol(name),
				client.WithGeneric(), client.WithSerialization(constant.Hessian2Serialization))
			require.NoError(t, err)
			_, err = service.Invoke(xid.NewContext(t.Context(), "127.0.0.1:8091:7"), "Pay", []string{"long"}, []hessian.Object{int64(-1)})
			require.ErrorContains(t, err, "less than nothing")
			assert.Len(t, shop.seen(), 1)
			assert.Equal(t, "127.0.0.1:8091:7", shop.seen()[0].xid)
		})
	}
}
