package qiao

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"
	"weak"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/host"
	"github.com/qiao-tx/qiao/internal/txstack"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// App is an application's connection to the coordinator, together with the databases that it has opened. Create one
// when the process starts, and share it: it is safe for concurrent use.
type App struct {
	hostRef
	client *client.Client
	log    *slog.Logger
	// timeout is the default timeout of a transaction.
	timeout time.Duration

	// undoTableSlots is a semaphore for the connections that create undo tables.
	undoTableSlots chan struct{}

	warnedRoutes sync.Map // warnedRoutes is the set of routes for which warnOfLostContext has logged.

	mu     sync.Mutex
	closed bool
	// databases holds weak pointers, so that a pool can be freed if the application closes it. An open pool is kept alive by
	// its own goroutine.
	databases []weak.Pointer[sql.DB]
	routes    hazard.Routes
}

// hostRef lets the Setup functions of the other modes take an App. The alias keeps the embedded field unexported.
type hostRef = host.Ref

// Config holds the settings of [ConnectWith]. It needs ApplicationID, and either Addresses or Resolver. These are the
// fields that most programs use:
//
//   - ApplicationID names the service. It must be the same in all replicas, which then finish each other's work after a
//     crash.
//   - Addresses lists the host:port of each coordinator node.
//   - Resolver finds the nodes in a registry instead. See [github.com/qiao-tx/qiao/client/naming].
//   - Group is Seata's transaction service group, which may be mapped to a cluster of coordinators. Default
//     "default_tx_group".
//   - TLS, if it is not nil, encrypts the connections.
//   - Token returns the secret that authenticates the service. See [client.TokenFile] and [client.TokenVariable].
//   - TM holds settings for all transactions, such as TM.Timeout (default 60 s), TM.Hooks and TM.OnFailure.
//   - TMTimeout limits a request to begin, commit or roll back, including its retries. Default 30 s.
//   - RMTimeout limits a request about a branch, such as its registration. Default 15 s.
//   - Without turns single safeguards off, as in Without: client.StrictWrites. By default, all are on.
//   - Logger receives connection changes and warnings. Default [slog.Default].
//
// Leave DoNotWait out, because ConnectWith sets it. [client.Config] describes every field.
type Config = client.Config

// Connect creates an App. The name identifies the service, and must be the same in all its replicas. Each address is
// the host:port of a coordinator node; for a cluster, list all nodes.
//
// Connect does not wait for the coordinator, and fails only if an argument is invalid. The App connects in the
// background, and reconnects until it is closed. Cancelling ctx does not close it.
func Connect(ctx context.Context, name string, addresses ...string) (*App, error) {
	return ConnectWith(ctx, Config{ApplicationID: name, Addresses: addresses})
}

// ConnectWith is like [Connect], with further settings. It always sets DoNotWait to true.
func ConnectWith(ctx context.Context, cfg Config) (*App, error) {
	cfg.DoNotWait = true
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	c, err := client.Open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	a := &App{client: c, log: cfg.Logger, timeout: cmp.Or(cfg.TM.Timeout, time.Minute), undoTableSlots: make(chan struct{}, maxConcurrentCreations)}
	a.hostRef = (&host.Host{Log: a.log, RM: c.RM(), Sagas: c.Saga(), Ended: c.TM().Ended, Status: c.TM().Status, Dialect: a.dialectOf}).Ref()
	return a, nil
}

// Connected reports, without blocking, whether a coordinator node is connected. Use it in a readiness probe if the
// service is useless without global transactions. A service that has other work should stay ready during an outage.
func (a *App) Connected() bool { return a.client.Connected() }

// Client returns the underlying client, which native pgx pools and unfenced TCC actions need. [App.Close] closes it.
func (a *App) Client() *client.Client { return a.client }

// Transport wraps an HTTP transport, so that a request carries the global transaction of its context to the called
// service. Other requests are sent unchanged. A nil base means [http.DefaultTransport].
//
// Create requests with [http.NewRequestWithContext]. If the goroutine of a transaction sends a POST, PUT, PATCH or
// DELETE with another context, the transport logs a warning. The called service needs [App.Middleware].
func (a *App) Transport(base http.RoundTripper) http.RoundTripper {
	return &transport{Transport: qiaohttp.Transport{Base: base}, app: a}
}

// Middleware wraps an HTTP handler, so that a request's context carries the caller's global transaction. Requests
// without a transaction reach next unchanged.
//
// The middleware trusts the request's headers. If the handler also serves the public, remove those headers at the
// gateway, as docs/gateways.md describes.
func (a *App) Middleware(next http.Handler) http.Handler {
	return qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if xid.FromContext(r.Context()) == "" {
			next.ServeHTTP(w, r)
			return
		}
		// txstack.Run lets App.Transport warn about requests that the handler
		// sends without this context.
		txstack.Run(func() { next.ServeHTTP(w, r) })
	}), qiaohttp.Config{})
}

// Close stops the message relays, saga engines and clean-ups that were set up with the App. It then waits for the
// transactions that the App has begun, disconnects, and closes the databases of [App.OpenDB]. The databases come last
// because a rollback needs them. Shut your HTTP server down before you call Close.
//
// If ctx ends first, Close rolls the open transactions back and returns the context's error. So do not pass a context
// that a shutdown signal has already cancelled. Close may be called more than once.
func (a *App) Close(ctx context.Context) error {
	modesErr := host.Of(a).Close(ctx)
	err := a.client.Close(ctx)
	if modesErr != nil {
		err = errors.Join(modesErr, err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	for _, d := range a.databases {
		if db := d.Value(); db != nil {
			err = errors.Join(err, db.Close())
		}
	}
	return err
}
