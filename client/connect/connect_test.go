package connect_test

import (
	"context"
	"errors"
	"io"
	nethttp "net/http"
	"net/http/httptest"
	"testing"
	"time"

	goconnect "connectrpc.com/connect"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/qiao-tx/qiao/client/carry"
	qiaoconnect "github.com/qiao-tx/qiao/client/connect"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

const theXID = "10.0.0.7:8091:42"

type text = wrapperspb.StringValue

func seen(ctx context.Context) *text {
	return wrapperspb.String(xid.FromContext(ctx) + " " + xid.BranchType(ctx))
}

// serve starts a service that has one unary method and one bidirectional stream.
func serve(t *testing.T, p carry.Policy) *httptest.Server {
	t.Helper()
	with := goconnect.WithInterceptors(qiaoconnect.Interceptor(p))
	mux := nethttp.NewServeMux()
	mux.Handle("/qiao.Test/Ask", goconnect.NewUnaryHandler("/qiao.Test/Ask",
		func(ctx context.Context, r *goconnect.Request[text]) (*goconnect.Response[text], error) {
			answer := goconnect.NewResponse(seen(ctx))
			answer.Header()["Seen"] = r.Header()["X-Many"]
			return answer, nil
		}, with))
	mux.Handle("/qiao.Test/Talk", goconnect.NewBidiStreamHandler("/qiao.Test/Talk",
		func(ctx context.Context, s *goconnect.BidiStream[text, text]) error {
			for {
				if _, err := s.Receive(); errors.Is(err, io.EOF) {
					return nil
				} else if err != nil {
					return err
				}
				if err := s.Send(seen(ctx)); err != nil {
					return err
				}
			}
		}, with))
	server := httptest.NewUnstartedServer(mux)
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	return server
}

// protocols maps each protocol that a Connect client supports to the option that selects it.
var protocols = map[string]goconnect.ClientOption{
	"Connect": goconnect.WithClientOptions(), "gRPC": goconnect.WithGRPC(), "gRPC-Web": goconnect.WithGRPCWeb(),
}

func TestTheTransactionTravels(t *testing.T) {
	server := serve(t, carry.Policy{})
	with := goconnect.WithInterceptors(qiaoconnect.Interceptor(carry.Policy{}))
	in := xid.NewContext(t.Context(), theXID)
	for name, protocol := range protocols {
		ask := goconnect.NewClient[text, text](server.Client(), server.URL+"/qiao.Test/Ask", with, protocol)
		talk := goconnect.NewClient[text, text](server.Client(), server.URL+"/qiao.Test/Talk", with, protocol)
		for want, ctx := range map[string]context.Context{
			" ": t.Context(), theXID + " AT": in, theXID + " TCC": xid.WithBranchType(in, xid.TypeTCC),
		} {
			request := goconnect.NewRequest(&text{})
			request.Header()["X-Many"] = []string{"1", "2"}
			if want != " " {
				request.Header().Set("tx_xid", "10.0.0.9:8091:1") // a header that was forwarded from another request
			}
			answer, err := ask.CallUnary(ctx, request)
			require.NoError(t, err, name)
			assert.Equal(t, want, answer.Msg.GetValue(), name)
			assert.Equal(t, []string{"1", "2"}, answer.Header()["Seen"], name)

			s := talk.CallBidiStream(ctx)
			if want != " " {
				s.RequestHeader().Add("tx_xid", "10.0.0.9:8091:1")
			}
			for range 3 {
				require.NoError(t, s.Send(&text{}))
				word, err := s.Receive()
				require.NoError(t, err, name)
				assert.Equal(t, want, word.GetValue(), name)
			}
			require.NoError(t, s.CloseRequest())
			_, err = s.Receive()
			require.ErrorIs(t, err, io.EOF)
			require.NoError(t, s.CloseResponse())
		}
	}
}

// A request that was sent in a transaction must not carry that transaction when it is sent again outside of it.
func TestARequestKeepsNoTransaction(t *testing.T) {
	server := serve(t, carry.Policy{})
	for name, protocol := range protocols {
		ask := goconnect.NewClient[text, text](server.Client(), server.URL+"/qiao.Test/Ask", protocol,
			goconnect.WithInterceptors(qiaoconnect.Interceptor(carry.Policy{})))
		request := goconnect.NewRequest(&text{})
		for _, ctx := range []context.Context{xid.NewContext(t.Context(), theXID), t.Context()} {
			answer, err := ask.CallUnary(ctx, request)
			require.NoError(t, err, name)
			assert.Equal(t, seen(ctx).GetValue(), answer.Msg.GetValue(), name)
		}
	}
}

func TestWhatCannotBeJoined(t *testing.T) {
	allowed := []string{"10.0.0.7:8091"}
	strict := serve(t, carry.Policy{Coordinators: allowed})
	lenient := serve(t, carry.Policy{Coordinators: allowed, IgnoreMalformed: true})
	for name, protocol := range protocols {
		for _, values := range [][]string{{"nonsense"}, {""}, {theXID, "10.0.0.7:8091:1"}, {"10.0.0.9:8091:1"}} {
			call := func(server *httptest.Server) (string, error) {
				request := goconnect.NewRequest(&text{})
				request.Header()["Tx_xid"] = values
				answer, err := goconnect.NewClient[text, text](server.Client(), server.URL+"/qiao.Test/Ask", protocol).CallUnary(t.Context(), request)
				if err != nil {
					return "", err
				}
				return answer.Msg.GetValue(), nil
			}
			_, err := call(strict)
			assert.Equal(t, goconnect.CodeInvalidArgument, goconnect.CodeOf(err), name)
			assert.ErrorContains(t, err, "TX_XID")
			got, err := call(lenient)
			require.NoError(t, err)
			assert.Equal(t, " ", got)
		}
		s := goconnect.NewClient[text, text](strict.Client(), strict.URL+"/qiao.Test/Talk", protocol).CallBidiStream(t.Context())
		s.RequestHeader().Set("TX_XID", "nonsense")
		_ = s.Send(&text{}) // this may fail with io.EOF; Receive returns the real error
		_, err := s.Receive()
		assert.Equal(t, goconnect.CodeInvalidArgument, goconnect.CodeOf(err), name)
		require.NoError(t, s.CloseRequest())
		_ = s.CloseResponse()
	}
}

func TestWhatALaterInterceptorSees(t *testing.T) {
	server := serve(t, carry.Policy{})
	work := inflight.Open(theXID)
	defer work.Close()
	later := goconnect.UnaryInterceptorFunc(func(next goconnect.UnaryFunc) goconnect.UnaryFunc {
		return func(ctx context.Context, request goconnect.AnyRequest) (goconnect.AnyResponse, error) {
			assert.IsType(t, &goconnect.Request[text]{}, request)
			assert.Equal(t, "/qiao.Test/Ask", request.Spec().Procedure)
			_, err := work.Seal(ctx, time.Now())
			assert.ErrorContains(t, err, "/qiao.Test/Ask was still running", "a commit waits for the call")
			return next(ctx, request)
		}
	})
	ask := goconnect.NewClient[text, text](server.Client(), server.URL+"/qiao.Test/Ask",
		goconnect.WithInterceptors(qiaoconnect.Interceptor(carry.Policy{}), later))
	request := goconnect.NewRequest(&text{})
	answer, err := ask.CallUnary(xid.NewContext(t.Context(), theXID), request)
	require.NoError(t, err)
	assert.Equal(t, theXID+" AT", answer.Msg.GetValue())
	assert.Equal(t, nethttp.MethodPost, request.HTTPMethod())
	_, err = work.Seal(t.Context(), time.Now())
	assert.NoError(t, err)
}

func TestAFailedRequestKeepsNoTransaction(t *testing.T) {
	server := serve(t, carry.Policy{})
	gone := serve(t, carry.Policy{})
	gone.Close()
	with := goconnect.WithInterceptors(qiaoconnect.Interceptor(carry.Policy{}))
	ask := goconnect.NewClient[text, text](server.Client(), server.URL+"/qiao.Test/Ask", with)
	in := xid.NewContext(t.Context(), theXID)
	for _, url := range []string{server.URL, gone.URL} {
		request := goconnect.NewRequest(&text{})
		_, err := goconnect.NewClient[text, text](server.Client(), url+"/qiao.Test/Missing", with).CallUnary(in, request)
		require.Error(t, err)
		assert.NotContains(t, request.Header(), xid.Key, "a client without the interceptor may send it next")
	}

	refused := goconnect.NewRequest(&text{})
	_, err := goconnect.NewClient[text, text](clientFunc(func(*nethttp.Request) (*nethttp.Response, error) {
		return nil, assert.AnError // as a circuit breaker does
	}), server.URL+"/qiao.Test/Ask", with).CallUnary(in, refused)
	require.Error(t, err)
	assert.NotContains(t, refused.Header(), xid.Key)

	// This transport ignores httptrace, so it may read the headers at any time after it has failed.
	var held nethttp.Header
	failing := goconnect.NewClient[text, text](clientFunc(func(r *nethttp.Request) (*nethttp.Response, error) {
		held = r.Header
		return nil, context.Canceled
	}), server.URL+"/qiao.Test/Ask", with)
	for forwarded, want := range map[string]string{"": " ", "10.0.0.9:8091:1": "10.0.0.9:8091:1 AT"} {
		request := goconnect.NewRequest(&text{})
		if forwarded != "" {
			request.Header().Set(xid.Key, forwarded)
		}
		for range 2 {
			_, err := failing.CallUnary(in, request)
			require.Error(t, err)
			assert.Contains(t, held, xid.Key)
		}
		answer, err := ask.CallUnary(t.Context(), request)
		require.NoError(t, err)
		assert.Equal(t, want, answer.Msg.GetValue())
	}
}

type clientFunc func(*nethttp.Request) (*nethttp.Response, error)

func (f clientFunc) Do(r *nethttp.Request) (*nethttp.Response, error) { return f(r) }
