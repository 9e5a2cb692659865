package connect_test

import (
	"context"
	"errors"
	nethttp "net/http"
	"net/http/httptest"
	"testing"

	goconnect "connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	qiaoconnect "github.com/qiao-tx/qiao/client/connect"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
)

func TestReceipts(t *testing.T) {
	const procedure = "/qiao.Test/Work"
	with := goconnect.WithInterceptors(qiaoconnect.Interceptor(carry.Policy{}))
	for name, protocol := range protocols {
		for _, filters := range []string{"interceptors", "stacked", "transport"} {
			connect := func(h nethttp.Handler) *goconnect.Client[text, text] {
				if filters == "stacked" {
					h = qiaohttp.Middleware(h, carry.Policy{})
				}
				server := httptest.NewUnstartedServer(h)
				server.EnableHTTP2 = true
				server.StartTLS()
				t.Cleanup(server.Close)
				web := &nethttp.Client{Transport: &qiaohttp.Transport{Base: server.Client().Transport}}
				switch filters {
				case "stacked":
					return goconnect.NewClient[text, text](web, server.URL+procedure, protocol, with, with)
				case "transport":
					return goconnect.NewClient[text, text](web, server.URL+procedure, protocol)
				}
				return goconnect.NewClient[text, text](server.Client(), server.URL+procedure, protocol, with)
			}
			t.Run(name+"/"+filters+"/unary", func(t *testing.T) {
				serve := func(fn carrytest.Func) carrytest.Func {
					c := connect(goconnect.NewUnaryHandlerSimple(procedure, func(ctx context.Context, m *text) (*text, error) { return m, fn(ctx) }, with))
					return func(ctx context.Context) error {
						_, err := c.CallUnary(ctx, goconnect.NewRequest(new(text)))
						return err
					}
				}
				carrytest.Run(t, serve)
				carrytest.Faults(t, serve)
				carrytest.HiddenErrors(t, serve)

				forgotten := connect(goconnect.NewUnaryHandlerSimple(procedure, func(_ context.Context, m *text) (*text, error) { return m, nil }))
				noticed := carrytest.UnverifiedCalls(t, func(ctx context.Context) error {
					_, err := forgotten.CallUnary(ctx, goconnect.NewRequest(new(text)))
					return err
				})
				require.Equal(t, filters != "stacked", len(noticed) > 0, "a handler without the interceptor needs the HTTP middleware")
			})
			if filters == "transport" && name != "gRPC" {
				continue // the other protocols put a stream's error into the body, where an HTTP transport cannot see it
			}
			t.Run(name+"/"+filters+"/stream", func(t *testing.T) {
				carrytest.Run(t, func(fn carrytest.Func) carrytest.Func {
					c := connect(goconnect.NewServerStreamHandlerSimple(procedure, func(ctx context.Context, m *text, s *goconnect.ServerStream[text]) error {
						return errors.Join(s.Send(m), fn(ctx))
					}, with))
					return func(ctx context.Context) error {
						s, err := c.CallServerStream(ctx, goconnect.NewRequest(new(text)))
						if err != nil {
							return err
						}
						for s.Receive() {
						}
						return errors.Join(s.Err(), s.Close())
					}
				})
			})
		}
	}
}
