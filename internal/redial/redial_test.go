package redial_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/naming/webapi"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc/remote"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/httpservice"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// expiring is a context whose deadline passes when the channel over is closed.
type expiring struct {
	context.Context
	over chan struct{}
}

func (e expiring) Done() <-chan struct{} { return e.over }

func (e expiring) Err() error {
	select {
	case <-e.over:
		return context.DeadlineExceeded
	default:
		return nil
	}
}

type registry struct{ rm.Coordinator }

func (registry) RegisterResource(context.Context, rm.Resource) error                   { return nil }
func (registry) RegisterBranch(context.Context, rm.Registration) (id int64, err error) { return 1, nil }
func (registry) ReportBranch(context.Context, rm.Report) error                         { return nil }

// callers returns, by name, a function for each of Qiao's HTTP clients that calls server. The clients are closed when
// the test ends.
func callers(t *testing.T, server *httptest.Server, secure *tls.Config) map[string]func(context.Context) error {
	participants, err := remote.Register(t.Context(), registry{}, remote.Config{Name: "stock", TLS: secure})
	require.NoError(t, err)
	t.Cleanup(participants.Close)
	participant := func(url string) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := participants.Call(xid.NewContext(ctx, "tc:8091:42"), remote.Call{Try: url, Confirm: url, Cancel: url})
			return err
		}
	}
	registry, err := webapi.New(server.URL, secure)
	require.NoError(t, err)
	t.Cleanup(registry.Close)
	usual := http.DefaultTransport.(*http.Transport)
	usual.TLSClientConfig = secure
	t.Cleanup(func() { usual.TLSClientConfig = nil })
	services := httpservice.New(httpservice.Config{})
	return map[string]func(context.Context) error{
		"a participant over HTTP": participant(server.URL),
		"a participant over gRPC": participant(strings.Replace(server.URL, "https", "grpcs", 1) + "/shop.Stock/Take"),
		"a registry": func(ctx context.Context) error {
			_, err := registry.Ask(ctx, webapi.Question{Method: http.MethodGet, Path: "/", Wait: time.Minute}, nil)
			return err
		},
		"a service of a saga": func(ctx context.Context) error {
			_, err := services.Invoke(ctx, saga.Request{Service: server.URL, Method: "take"})
			return err
		},
	}
}

// A server's machine may die without closing its connections, and another machine may take over its address. So after a
// call has timed out, the next call must use a new connection.
func TestTheNextCallTakesAnotherConnection(t *testing.T) {
	calls := make(chan string)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, 2, r.ProtoMajor)
		calls <- r.RemoteAddr
		<-r.Context().Done()
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	authorities := x509.NewCertPool()
	authorities.AddCert(server.Certificate())
	for name, call := range callers(t, server, &tls.Config{RootCAs: authorities}) {
		t.Run(name, func(t *testing.T) {
			used := map[string]bool{}
			for range 3 {
				ctx := expiring{t.Context(), make(chan struct{})}
				failed := make(chan error)
				go func() { failed <- call(ctx) }()
				used[<-calls] = true
				close(ctx.over)
				require.Error(t, <-failed)
			}
			require.Len(t, used, 3)
		})
	}
}
