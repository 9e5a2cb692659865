package sagaservice_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dubbo.apache.org/dubbo-go/v3/client"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/loadbalance/random"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	_ "dubbo.apache.org/dubbo-go/v3/filter/accesslog"
	_ "dubbo.apache.org/dubbo-go/v3/filter/echo"
	_ "dubbo.apache.org/dubbo-go/v3/filter/exec_limit"
	_ "dubbo.apache.org/dubbo-go/v3/filter/graceful_shutdown"
	_ "dubbo.apache.org/dubbo-go/v3/filter/token"
	_ "dubbo.apache.org/dubbo-go/v3/filter/tps"
	"dubbo.apache.org/dubbo-go/v3/global"
	"dubbo.apache.org/dubbo-go/v3/protocol"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/dubbo"
	"dubbo.apache.org/dubbo-go/v3/protocol/dubbo/hessian2"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/triple"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	_ "dubbo.apache.org/dubbo-go/v3/proxy/proxy_factory"
	"dubbo.apache.org/dubbo-go/v3/server"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	qiao "github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/client/dubbo/internal/testdubbo"
	"github.com/qiao-tx/qiao/client/dubbo/sagaservice"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/servertest"
)

func TestMain(m *testing.M) {
	testdubbo.Prepare()
	extension.GetProtocol(constant.DubboProtocol) // dubbo-go creates a protocol on first use, without a lock.
	extension.GetProtocol(constant.TriProtocol)
	dubbo.Register(dubbo.Config{})
	m.Run()
}

// Order is a parameter type that corresponds to a Java class.
type Order struct {
	Item  string
	Count int32
}

// call records one call that a provider received.
type call struct{ method, xid, branchType, key, compensates string }

// Shop is a Go provider that has no saga-specific code.
type Shop struct {
	mu    sync.Mutex
	calls []call
	// Closing end makes calls of Wait return.
	end chan struct{}
}

func (s *Shop) record(ctx context.Context, method string) {
	attachments, _ := ctx.Value(constant.AttachmentKey).(map[string]any)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls = append(s.calls, call{method, xid.FromContext(ctx), xid.BranchType(ctx), attachmentText(attachments[sagaservice.AttachmentKey]), attachmentText(attachments[sagaservice.AttachmentCompensates])})
}

// attachmentText returns the value of an attachment as a string. Triple wraps each value in a list.
func attachmentText(v any) string {
	if list, ok := v.([]string); ok && len(list) == 1 {
		return list[0]
	}
	if v == nil {
		return ""
	}
	return fmt.Sprint(v)
}

func (s *Shop) seen() []call {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]call(nil), s.calls...)
}

// Reserve returns values of several types.
func (s *Shop) Reserve(ctx context.Context, o *Order, tags []string) (map[string]any, error) {
	s.record(ctx, "reserve")
	return map[string]any{"item": o.Item, "left": 10 - o.Count, "shelves": []any{int32(1), "b"}, "tags": len(tags), "price": 2.5,
		"order": o}, nil
}

func (s *Shop) Release(ctx context.Context, item string) (bool, error) {
	s.record(ctx, "release")
	return item == "hat", nil
}

// Pay fails for some amounts, either with a business exception or with a Go error.
func (s *Shop) Pay(ctx context.Context, money int64) (bool, error) {
	s.record(ctx, "pay")
	switch {
	case money > 100:
		return false, &hessian2.GenericException{ExceptionClass: "com.example.NoMoney", ExceptionMessage: "100 at most"}
	case money < -1: // The provider's own call to a bank has failed.
		return false, triple_protocol.NewError(triple_protocol.CodeUnavailable, errors.New("dial tcp: connect: connection refused"))
	case money < 0:
		return false, errors.New("less than nothing")
	}
	return true, nil
}

func (s *Shop) Wait(ctx context.Context) (bool, error) {
	s.record(ctx, "wait")
	<-s.end
	return true, nil
}

// protocols returns the dubbo-go protocols that support generic calls.
func protocols() map[string]protocol.Option {
	return map[string]protocol.Option{constant.DubboProtocol: protocol.WithDubbo(), constant.TriProtocol: protocol.WithTriple()}
}

func application() *global.ApplicationConfig {
	return &global.ApplicationConfig{Name: "test", MetadataType: constant.RemoteMetadataStorageType}
}

// serve publishes the shop as the interface iface, and waits until the server accepts connections. The server runs
// until the process ends, like all dubbo-go servers.
func serve(t *testing.T, protocolName, iface, address string, shop *Shop) {
	t.Helper()
	_, port, err := net.SplitHostPort(address)
	require.NoError(t, err)
	number, err := strconv.Atoi(port)
	require.NoError(t, err)
	srv, err := server.NewServer(server.SetServerApplication(application()),
		server.WithServerProtocol(protocols()[protocolName].(protocol.ServerOption), protocol.WithIp("127.0.0.1"), protocol.WithPort(number)))
	require.NoError(t, err)
	require.NoError(t, srv.RegisterService(shop, server.WithInterface(iface), server.WithFilter(dubbo.ProviderFilters),
		server.WithSerialization(constant.Hessian2Serialization)))
	go func() { _ = srv.Serve() }()
	require.Eventually(t, func() bool {
		conn, err := net.DialTimeout("tcp", address, time.Second)
		return err == nil && conn.Close() == nil
	}, time.Minute, 5*time.Millisecond)
}

var served atomic.Int64

// uniqueInterface returns a new interface name for each test run, because dubbo-go keeps every interface that it has
// served until the process ends.
func uniqueInterface(iface string) string { return fmt.Sprint(iface, ".", served.Add(1)) }

// invoker returns an Invoker that calls the service "shop" at the given address.
func invoker(protocolName, iface, address string) *sagaservice.Invoker {
	return sagaservice.New(sagaservice.Config{
		NewClient: func() (*client.Client, error) { return client.NewClient(client.SetClientApplication(application())) },
		Services: map[string][]client.ReferenceOption{"shop": {client.WithInterface(iface), client.WithURL(protocolName + "://" + address),
			client.WithProtocol(protocolName)}},
	})
}

const order = `{"Name": "order", "StartState": "Reserve", "Version": "1", "States": {
 "Reserve": {"Type": "ServiceTask", "ServiceType": "dubbo", "ServiceName": "shop", "ServiceMethod": "Reserve", "CompensateState": "Release",
  "ParameterTypes": ["com.example.Order", "java.lang.String[]"], "Input": [{"item": "$.[item]", "count": 3}, ["a", "b"]],
  "Output": {"left": "$.[left]", "shelf": "$.[shelves][1]", "tags": "$.[tags]", "price": "$.[price]", "count": "$.[order].count"},
  "Status": {"[left] == 7": "SU", "$Exception{java.lang.Throwable}": "UN"}, "Next": "Pay"},
 "Pay": {"Type": "ServiceTask", "ServiceType": "dubbo", "ServiceName": "shop", "ServiceMethod": "Pay", "Input": ["$.[money]"],
  "IsForUpdate": true, "Status": {"#root == true": "SU", "$Exception{com.example.NoMoney}": "FA", "$Exception{java.lang.Throwable}": "UN"},
  "Catch": [{"Exceptions": ["com.example.NoMoney"], "Next": "Undo"}], "Next": "End"},
 "Release": {"Type": "ServiceTask", "ServiceType": "dubbo", "ServiceName": "shop", "ServiceMethod": "Release",
  "ParameterTypes": ["java.lang.String"], "Input": ["$.[item]"], "Status": {"#root == true": "SU", "#root == false": "FA"}},
 "Undo": {"Type": "CompensationTrigger", "Next": "Refused"},
 "Refused": {"Type": "Fail", "ErrorCode": "NO_MONEY"}, "End": {"Type": "Succeed"}}}`

// State machines call a provider, and its exceptions select their transitions. The provider must run in the saga's
// transaction, and each compensation must name the call that it undoes.
func TestMachines(t *testing.T) {
	for name := range protocols() {
		t.Run(name, func(t *testing.T) {
			shop := &Shop{}
			iface := uniqueInterface("test.saga." + name)
			address := testenv.FreeAddress(t)
			serve(t, name, iface, address, shop)
			app, err := qiao.Open(t.Context(), qiao.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "orders"})
			require.NoError(t, err)
			e, err := saga.Open(t.Context(), saga.Config{Store: sagalog.NewMemory(), Coordinator: app.Saga(),
				Invokers: map[string]saga.Invoker{"dubbo": invoker(name, iface, address)}})
			require.NoError(t, err)
			t.Cleanup(func() {
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				defer cancel()
				require.NoError(t, e.Close(ctx))
				require.NoError(t, app.Close(ctx))
			})
			_, err = e.Define(t.Context(), []byte(order))
			require.NoError(t, err)

			s, err := e.Start(t.Context(), "order", map[string]any{"item": "hat", "money": 50}, saga.StartOptions{})
			require.NoError(t, err)
			require.Equal(t, "SU", string(s.Status), "%+v", s.Failure)
			assert.Equal(t, []any{int64(7), "b", int64(2), 2.5, int64(3)},
				[]any{s.Variables["left"], s.Variables["shelf"], s.Variables["tags"], s.Variables["price"], s.Variables["count"]})
			seen := shop.seen()
			require.Len(t, seen, 2)
			assert.Equal(t, []string{s.ID, s.ID}, []string{seen[0].xid, seen[1].xid})
			assert.Equal(t, xid.TypeSaga, seen[0].branchType, "AT keeps out of it")
			assert.NotEmpty(t, seen[0].key)

			s, err = e.Start(t.Context(), "order", map[string]any{"item": "hat", "money": 500}, saga.StartOptions{})
			require.ErrorAs(t, err, new(*saga.FailedError))
			assert.Equal(t, "UN SU", string(s.Status)+" "+string(s.Compensation), "%+v", s.Failure)
			require.NotNil(t, s.Failure)
			assert.Equal(t, "com.example.NoMoney", s.Failure.Class)
			seen = shop.seen()[2:]
			require.Len(t, seen, 3)
			assert.Equal(t, []string{"reserve", "pay", "release"}, []string{seen[0].method, seen[1].method, seen[2].method})
			assert.Equal(t, []string{s.ID, seen[0].key}, []string{seen[2].xid, seen[2].compensates})
		})
	}
}

// An error must have the class that state machines match on, and must say whether the provider was reached. A call must
// return no later than its context ends.
func TestErrors(t *testing.T) {
	for name := range protocols() {
		t.Run(name, func(t *testing.T) {
			shop, iface, address := &Shop{end: make(chan struct{})}, uniqueInterface("test.errors."+name), testenv.FreeAddress(t)
			i := invoker(name, iface, address)
			invoke := func(ctx context.Context, service, method string, input ...any) *saga.Exception {
				_, err := i.Invoke(ctx, saga.Request{Service: service, Method: method, Input: input, Call: saga.Call{Key: "k", State: "Größe"}})
				var e *saga.Exception
				if err != nil {
					require.ErrorAs(t, err, &e)
				}
				return e
			}
			e := invoke(t.Context(), "shop", "Pay", 1)
			require.NotNil(t, e)
			assert.True(t, e.NotSent, "before the provider is there: %+v", e)

			serve(t, name, iface, address, shop)
			require.Nil(t, invoke(t.Context(), "shop", "Pay", 1), "once the provider is there")

			e = invoke(t.Context(), "shop", "Pay", 500)
			require.NotNil(t, e)
			assert.Equal(t, "com.example.NoMoney", e.Class, e.Message)
			assert.Contains(t, e.Message, "100 at most")
			e = invoke(t.Context(), "shop", "Pay", -1)
			require.NotNil(t, e)
			assert.Contains(t, e.Message, "less than nothing")
			assert.False(t, e.NotSent || e.NoAnswer, "%+v", e)
			assert.Equal(t, map[string]string{constant.DubboProtocol: "java.lang.RuntimeException", constant.TriProtocol: "gRPC Unknown"}[name], e.Class)
			e = invoke(t.Context(), "shop", "Pay", -2)
			require.NotNil(t, e)
			assert.False(t, e.NotSent, "the shop was reached: %+v", e)
			e = invoke(t.Context(), "shop", "Sing", 1)
			require.NotNil(t, e)
			assert.False(t, e.NotSent, "%+v", e)
			assert.Contains(t, e.Message, "not found")
			before := len(shop.seen())

			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			e = invoke(ctx, "shop", "Wait")
			// Release the handler last. Over the protocol dubbo, the late reply breaks the connection, and further
			// calls would race with dubbo-go's reconnecting.
			defer close(shop.end)
			require.NotNil(t, e)
			assert.True(t, e.NoAnswer, "%+v", e)
			assert.Contains(t, e.Also, "java.net.SocketTimeoutException", "%+v", e)
			assert.Len(t, shop.seen(), before+1, "a call is sent once")

			e = invoke(t.Context(), "shops", "Pay", 1)
			require.NotNil(t, e)
			assert.Equal(t, "java.lang.IllegalArgumentException", e.Class)
			_, err := i.Invoke(t.Context(), saga.Request{Service: "shop", Method: "Pay", ParameterTypes: []string{"long", "long"}, Input: []any{1}})
			assert.ErrorContains(t, err, "2 ParameterTypes for 1 inputs")
		})
	}
}
