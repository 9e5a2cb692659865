//go:build linux

package contract

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"

	dubboclient "dubbo.apache.org/dubbo-go/v3/client"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failover"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/loadbalance/random"
	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/filter"
	_ "dubbo.apache.org/dubbo-go/v3/filter/accesslog"
	_ "dubbo.apache.org/dubbo-go/v3/filter/echo"
	_ "dubbo.apache.org/dubbo-go/v3/filter/exec_limit"
	_ "dubbo.apache.org/dubbo-go/v3/filter/generic"
	_ "dubbo.apache.org/dubbo-go/v3/filter/graceful_shutdown"
	_ "dubbo.apache.org/dubbo-go/v3/filter/token"
	_ "dubbo.apache.org/dubbo-go/v3/filter/tps"
	"dubbo.apache.org/dubbo-go/v3/protocol"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/dubbo"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/triple"
	_ "dubbo.apache.org/dubbo-go/v3/proxy/proxy_factory"
	"dubbo.apache.org/dubbo-go/v3/server"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/qiao-tx/qiao/client/carry"
	qiaodubbo "github.com/qiao-tx/qiao/client/dubbo"
	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
)

// serviceName is the name of the service in gRPC and Dubbo.
const serviceName = "qiao.contract.Runner"

// serve handles requests until ctx ends, and then shuts the server down gracefully.
func (s *goService) serve(ctx context.Context) error {
	qiaodubbo.Setup(s.app)
	switch s.config.Serves {
	case overHTTP:
		return s.serveHTTP(ctx)
	case overGRPC:
		return s.serveGRPC(ctx)
	case overTriple:
		return s.serveDubbo(protocol.WithTriple())
	default:
		return s.serveDubbo(protocol.WithDubbo())
	}
}

func (s *goService) serveHTTP(ctx context.Context) error {
	handler := s.app.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := s.handle(r.Context(), r.FormValue("id")); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	web := http.Server{Addr: s.config.Address, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("id") == overLimit {
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		handler.ServeHTTP(w, r)
	})}
	failed := make(chan error, 1)
	go func() { failed <- web.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return web.Shutdown(context.Background())
	}
}

func (s *goService) serveGRPC(ctx context.Context) error {
	run := func(_ any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		var id wrapperspb.StringValue
		if err := decode(&id); err != nil {
			return nil, err
		}
		if id.Value == overLimit {
			return nil, status.Error(codes.ResourceExhausted, "too many requests")
		}
		return intercept(ctx, &id, &grpc.UnaryServerInfo{}, func(ctx context.Context, _ any) (any, error) {
			return wrapperspb.String("done"), s.handle(ctx, id.Value)
		})
	}
	listener, err := net.Listen("tcp", s.config.Address)
	if err != nil {
		return err
	}
	rpc := grpc.NewServer(qiaogrpc.ServerOptions(carry.Policy{})...)
	rpc.RegisterService(&grpc.ServiceDesc{ServiceName: serviceName, Methods: []grpc.MethodDesc{{MethodName: "Run", Handler: run}}}, nil)
	context.AfterFunc(ctx, rpc.GracefulStop)
	return rpc.Serve(listener)
}

// Runner is the Dubbo service.
type Runner struct{ service *goService }

func (r *Runner) Run(ctx context.Context, id string) (string, error) {
	return "done", r.service.handle(ctx, id)
}

// rateLimiter tells dubbo-go's own filter which calls to reject.
type rateLimiter struct{}

func (rateLimiter) IsAllowable(_ *common.URL, call base.Invocation) bool {
	return call.Arguments()[0] != overLimit
}

func (s *goService) serveDubbo(kind protocol.Option) error {
	extension.SetTpsLimiter("contract", func() filter.TpsLimiter { return rateLimiter{} })
	address := netip.MustParseAddrPort(s.config.Address)
	provider, err := server.NewServer(server.WithServerProtocol(kind.(protocol.ServerOption), protocol.WithPort(int(address.Port()))))
	if err != nil {
		return err
	}
	err = provider.RegisterService(&Runner{s}, server.WithInterface(serviceName), server.WithTpsLimiter("contract"),
		server.WithSerialization(constant.Hessian2Serialization))
	if err != nil {
		return err
	}
	return provider.Serve() // dubbo-go handles SIGTERM itself
}

// stub calls the handler with the given id in another service.
type stub func(ctx context.Context, id string) error

// clients caches a stub for each URL.
type clients struct {
	mu    sync.Mutex
	byURL map[string]stub
}

func (s *goService) call(ctx context.Context, url, id string) error {
	call, err := s.stubFor(url)
	if err != nil {
		return err
	}
	return call(ctx, id)
}

func (s *goService) stubFor(url string) (call stub, err error) {
	s.clients.mu.Lock()
	defer s.clients.mu.Unlock()
	if cached := s.clients.byURL[url]; cached != nil {
		return cached, nil
	}
	switch scheme, address, _ := strings.Cut(url, "://"); scheme {
	case "http":
		call = httpStub(&http.Client{Transport: s.app.Transport(nil)}, url)
	case "grpc":
		call, err = grpcStub(address)
	case "tri":
		call, err = dubboStub(url, dubboclient.WithProtocolTriple())
	default:
		call, err = dubboStub(url, dubboclient.WithProtocolDubbo())
	}
	s.clients.byURL[url] = call
	return call, err
}

func httpStub(web *http.Client, url string) stub {
	return func(ctx context.Context, id string) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"/run?id="+id, nil)
		if err != nil {
			return err
		}
		reply, err := web.Do(request)
		if err != nil {
			return err
		}
		defer reply.Body.Close()
		body, err := io.ReadAll(reply.Body)
		if reply.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", reply.Status, body)
		}
		return err
	}
}

func grpcStub(address string) (stub, error) {
	conn, err := grpc.NewClient(address, append(qiaogrpc.DialOptions(), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, id string) error {
		return conn.Invoke(ctx, "/"+serviceName+"/Run", wrapperspb.String(id), new(wrapperspb.StringValue))
	}, nil
}

// withoutIDL tells dubbo-go that there is no generated code.
type withoutIDL struct{}

func dubboStub(url string, kind dubboclient.ReferenceOption) (stub, error) {
	consumer, err := dubboclient.NewClient()
	if err != nil {
		return nil, err
	}
	conn, err := consumer.NewService(new(withoutIDL), kind, dubboclient.WithInterface(serviceName), dubboclient.WithURL(url),
		dubboclient.WithSerialization(constant.Hessian2Serialization))
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, id string) error {
		var reply string
		return conn.CallUnary(ctx, []any{id}, &reply, "run")
	}, nil
}
