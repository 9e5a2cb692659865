package api

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/build"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/peers"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

const node = "127.0.0.1:8091"

// world is the test fixture: a Server with an in-memory store, and a client for that server.
type world struct {
	*operator.Client
	t      testing.TB
	store  *memory.Store
	peers  *peers.Registry
	api    *Server
	server *httptest.Server
	ids    int64
}

func newWorld(t testing.TB, change ...func(*Config)) *world {
	logger := slog.New(slog.NewTextHandler(t.Output(), nil))
	w := &world{t: t, store: memory.New(), peers: peers.New(logger), ids: 1000}
	cfg := Config{
		Address: node, Store: w.store, Peers: w.peers, Logger: logger, Build: build.Info{Version: "1"}, Place: "memory",
		Ready: func() error { return nil }, Coordinator: fakeCoordinator{},
	}
	for _, f := range change {
		f(&cfg)
	}
	w.api = New(cfg)
	w.api.peerClient.timeout = time.Minute // long enough that only a hang reaches it
	w.server = httptest.NewServer(w.api)
	w.Client = &operator.Client{Server: w.server.URL, HTTP: w.server.Client()}
	t.Cleanup(func() {
		w.server.Close()
		w.api.Close()
	})
	return w
}

// fakeCoordinator is a coordinator with fixed diagnostics. It records each action in actions, unless refuseWith is set.
type fakeCoordinator struct {
	trouble    coordinator.Trouble
	refuseWith error
	actions    *[]string
}

func (fakeCoordinator) Stats() coordinator.Stats { return coordinator.Stats{Begun: 1} }

func (d fakeCoordinator) Trouble() coordinator.Trouble { return d.trouble }

func (d fakeCoordinator) Operate(_ context.Context, x string, a operator.Action, from string) error {
	if d.refuseWith == nil {
		*d.actions = append(*d.actions, fmt.Sprintln(a.Kind, x, a.Branch, a.Revision, a.Reason, a.Who, from))
	}
	return d.refuseWith
}

// begin stores a new transaction and returns its XID. It adds one branch of the resource "db" for each lock key.
func (w *world) begin(change func(*storage.Global), lockKeys ...string) (x string) {
	w.ids++
	g := storage.Global{
		ID: w.ids, Status: protocol.StatusBegin, ApplicationID: "shop", Group: "default_tx_group", Name: "buy",
		BeganAt: time.Now().UnixMilli(), TimeoutMillis: 60_000,
	}
	if change != nil {
		change(&g)
	}
	b := &storage.Batch{XID: xid.New(node, g.ID), At: g.BeganAt, Global: &g}
	for _, key := range lockKeys {
		w.ids++
		b.Add = append(b.Add, storage.Branch{
			ID: w.ids, ResourceID: "db", ClientID: "shop:10.0.0.1:4000", LockKey: key, Locked: true, RegisteredAt: g.BeganAt,
		})
	}
	require.NoError(w.t, w.store.Apply(w.t.Context(), b))
	return b.XID
}

// connect registers a resource manager.
func (w *world) connect(application, resources string) {
	c := w.peers.Open(nil, netip.MustParseAddrPort("10.0.0.1:4000"))
	_, err := c.RegisterRM(&protocol.Identity{ApplicationID: application, Group: "g", Version: "2.5.0"}, resources, false)
	require.NoError(w.t, err)
}

// do sends a raw request to the API, and returns the response's status and body. The pseudo-header From sets the
// client's address.
func (w *world) do(method, path, body string, header ...string) (status int, answer string) {
	r := httptest.NewRequestWithContext(w.t.Context(), method, "http://127.0.0.1:8091"+path, strings.NewReader(body))
	r.RemoteAddr = "127.0.0.1:50000"
	for _, line := range header {
		name, value, _ := strings.Cut(line, ": ")
		switch name {
		case "Host":
			r.Host = value
		case "From":
			r.RemoteAddr = value
		default:
			r.Header.Set(name, value)
		}
	}
	recorder := httptest.NewRecorder()
	w.api.ServeHTTP(recorder, r)
	text, err := io.ReadAll(recorder.Body)
	require.NoError(w.t, err)
	return recorder.Code, string(text)
}

// decode parses a JSON response, and fails the test if the response has a field that into lacks.
func decode(t *testing.T, answer string, into any) {
	d := json.NewDecoder(strings.NewReader(answer))
	d.DisallowUnknownFields()
	require.NoError(t, d.Decode(into), answer)
}
