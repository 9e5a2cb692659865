package calltrees

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/qiao-tx/qiao/client/carry"
	qiaoconnect "github.com/qiao-tx/qiao/client/connect"
)

func (s *system) addConnect(t *testing.T) {
	joining := qiaoconnect.Interceptor(carry.Policy{})
	unreliable := connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
		return func(ctx context.Context, request connect.AnyRequest) (response connect.AnyResponse, err error) {
			header := request.Header().Clone()
			err = s.deliver(request.Any().(*text).Value, func() (err error) {
				request.Header()[carry.KeyCall] = header[carry.KeyCall] // restore the header, because the interceptor removes it
				response, err = next(ctx, request)
				return err
			})
			return response, err
		}
	})
	unary := func(ctx context.Context, id *text) (*text, error) {
		reply, err := s.answer(ctx, id.Value)
		return wrapperspb.String(reply), err
	}
	stream := func(ctx context.Context, id *text, stream *connect.ServerStream[text]) error {
		return s.deliver(id.Value, func() error {
			return s.handle(ctx, id.Value, func(reply string) error { return stream.Send(wrapperspb.String(reply)) })
		})
	}
	mux := http.NewServeMux()
	mux.Handle("/trees.Node/Unary", connect.NewUnaryHandlerSimple("/trees.Node/Unary", unary, connect.WithInterceptors(unreliable, joining)))
	mux.Handle("/trees.Node/Stream", connect.NewServerStreamHandlerSimple("/trees.Node/Stream", stream, connect.WithInterceptors(joining)))
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	dial := func(method string) connectClient {
		return connectClient{connect.NewClient[text, text](server.Client(), server.URL+"/trees.Node/"+method, connect.WithInterceptors(joining))}
	}
	s.routes = append(s.routes,
		&route{name: "Connect", call: dial("Unary").unary, hasHeaders: true},
		&route{name: "Connect, stream", call: dial("Stream").stream, hasHeaders: true, streams: true})
}

type connectClient struct{ *connect.Client[text, text] }

func (c connectClient) unary(ctx context.Context, n *node) (string, error) {
	request := connect.NewRequest(wrapperspb.String(n.id))
	if n.style == idempotent {
		request.Header().Set("Idempotency-Key", n.id)
	}
	response, err := c.CallUnary(ctx, request)
	if err != nil {
		return "", err
	}
	return response.Msg.Value, nil
}

func (c connectClient) stream(ctx context.Context, n *node) (reply string, err error) {
	stream, err := c.CallServerStream(ctx, connect.NewRequest(wrapperspb.String(n.id)))
	if err != nil {
		return "", err
	}
	for stream.Receive() {
		reply = stream.Msg().Value
	}
	return reply, errors.Join(stream.Err(), stream.Close())
}
