package qiao_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// mistakes lists programs that give a wrong result unless Qiao refuses them. Each starts with ten lamps in stock.
var mistakes = map[string]struct {
	run func(*lampShop) error
	// refusal is a part of the error, and left is the stock after the refusal.
	refusal string
	left    int
	// permittedBy is the flag of Without that lets the program succeed, or 0. wrong is the stock after that.
	permittedBy client.Safeguard
	wrong       int
}{
	"a repeated call":             {(*lampShop).repeatCall, tm.ErrMismatch.Error(), 10, client.CheckedCommits, 8},
	"a write without the context": {(*lampShop).forgetContext, datasource.ErrLocalWrite.Error(), 10, client.StrictWrites, 9},
	"a lost update":               {(*lampShop).saveStaleValue, tm.ErrLockConflict.Error(), 9, client.CommittedReads, 15},
	"a running call":              {run: (*lampShop).leaveCallRunning, refusal: "was still running", left: 10},
	"a running write":             {run: (*lampShop).leaveWriteRunning, refusal: "was still running", left: 10},
	"a lost XID":                  {run: (*lampShop).loseXID, refusal: carry.ErrLostXID.Error(), left: 10},
	"an early 202":                {run: (*lampShop).acceptEarly, refusal: "202 Accepted", left: 10},
	"a try on a locked row":       {run: (*lampShop).tryOnLockedRow, refusal: tm.ErrLockConflict.Error(), left: 10},
	"a rollback of an undone row": {run: (*lampShop).rollBackUndoneRow, refusal: tm.ErrHeuristic.Error(), left: 10},
}

func TestEveryWayToOpenAClientIsSafe(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir()) // for FromCentre
	// A wrapper without a method Unwrap hides everything but rm.Coordinator.
	type wrapper struct{ rm.Coordinator }
	for name, open := range map[string]func(t *testing.T, cfg client.Config) (*tm.Manager, rm.Coordinator){
		"qiao.Connect": func(t *testing.T, cfg client.Config) (*tm.Manager, rm.Coordinator) {
			q, err := qiao.Connect(t.Context(), cfg.ApplicationID, cfg.Addresses...)
			require.NoError(t, err)
			t.Cleanup(func() { assert.NoError(t, q.Close(context.Background())) })
			return q.Client().TM(), q.Client().RM()
		},
		"client.Open": openClient,
		"client.FromFile": func(t *testing.T, cfg client.Config) (*tm.Manager, rm.Coordinator) {
			path := filepath.Join(t.TempDir(), "seatago.yml")
			settings := fmt.Sprintf(`seata: {application-id: shop, tx-service-group: g, transport: {serialization: protobuf},
  service: {vgroup-mapping: {g: main}, grouplist: {main: %q}}}`, cfg.Addresses[0])
			require.NoError(t, os.WriteFile(path, []byte(settings), 0o600))
			cfg, err := client.FromFile(path)
			require.NoError(t, err)
			return openClient(t, cfg)
		},
		"client.FromCentre": func(t *testing.T, cfg client.Config) (*tm.Manager, rm.Coordinator) {
			cfg, err := client.FromCentre(t.Context(), fixedCentre{"transport.serialization": "hessian", "client.tm.degradeCheck": "true"}, cfg)
			require.NoError(t, err)
			return openClient(t, cfg)
		},
		"a wrapped resource manager": func(t *testing.T, cfg client.Config) (*tm.Manager, rm.Coordinator) {
			manager, resources := openClient(t, cfg)
			return manager, wrapper{resources}
		},
	} {
		t.Run(name, func(t *testing.T) { checkMistakes(t, 0, open) })
	}
}

func TestAFlagOfWithoutPermitsOnlyItsOwnMistake(t *testing.T) {
	for name, without := range map[string]client.Safeguard{
		"CheckedCommits": client.CheckedCommits, "StrictWrites": client.StrictWrites, "CommittedReads": client.CommittedReads,
		"PreparedBranches": client.PreparedBranches, "LiveInitiators": client.LiveInitiators, "FailFast": client.FailFast,
		"all flags": ^client.Safeguard(0),
	} {
		t.Run(name, func(t *testing.T) { checkMistakes(t, without, openClient) })
	}
}

// checkMistakes makes each mistake on its own database, with a client that has the given safeguards off.
func checkMistakes(t *testing.T, without client.Safeguard, open func(*testing.T, client.Config) (*tm.Manager, rm.Coordinator)) {
	manager, resources := open(t, client.Config{ApplicationID: "shop", Addresses: []string{servertest.Start(t)}, Without: without})
	for name, m := range mistakes {
		t.Run(name, func(t *testing.T) {
			s := openLampShop(t, manager, resources)
			err := m.run(s)
			want := m.left
			if without.Has(m.permittedBy) {
				require.NoError(t, err)
				want = m.wrong
			} else {
				require.ErrorContains(t, err, m.refusal)
			}
			require.EventuallyWithT(t, func(c *assert.CollectT) {
				var lamps int
				assert.NoError(c, s.plain.QueryRow("SELECT n FROM stock").Scan(&lamps))
				assert.Equal(c, want, lamps)
			}, time.Minute, time.Millisecond)
		})
	}
}

func openClient(t *testing.T, cfg client.Config) (*tm.Manager, rm.Coordinator) {
	cfg.Logger = slog.New(slog.DiscardHandler)
	c, err := client.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
	return c.TM(), c.RM()
}

// fixedCentre is a configuration centre whose settings never change.
type fixedCentre map[string]string

func (c fixedCentre) Read(context.Context) (map[string]string, error) { return c, nil }
func (fixedCentre) Watch(ctx context.Context, _ func())               { <-ctx.Done() }
func (fixedCentre) String() string                                    { return "fixed" }

// lampShop has a stock of lamps, which db protects and plain does not.
type lampShop struct {
	t         *testing.T
	manager   *tm.Manager
	resources rm.Coordinator
	db, plain *sql.DB
}

const takeLamp = "UPDATE stock SET n = n - 1 WHERE id = 1"

func openLampShop(t *testing.T, manager *tm.Manager, resources rm.Coordinator) *lampShop {
	dsn := testenv.SQLite(t)
	plain, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	_, err = plain.Exec("CREATE TABLE stock (id INT NOT NULL PRIMARY KEY, n INT NOT NULL); INSERT INTO stock VALUES (1, 10)")
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, datasource.SQLite))
	db, err := datasource.Open(t.Context(), resources, datasource.Config{Driver: "sqlite", DSN: dsn, LockWait: 50 * time.Millisecond})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, errors.Join(db.Close(), plain.Close())) })
	return &lampShop{t, manager, resources, db, plain}
}

func (s *lampShop) run(fn func(context.Context) error) error {
	return s.manager.Run(s.t.Context(), tm.Options{}, fn)
}

func (s *lampShop) take(ctx context.Context) error {
	_, err := s.db.ExecContext(ctx, takeLamp)
	return err
}

func (s *lampShop) serveTake(w http.ResponseWriter, r *http.Request) {
	if err := s.take(r.Context()); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
	}
}

// behindProxy starts a service, and returns a function that calls it. proxy passes each request on to the service.
func (s *lampShop) behindProxy(handler http.HandlerFunc, proxy func(service http.Handler, w http.ResponseWriter, r *http.Request)) func(context.Context) error {
	service := qiaohttp.Middleware(handler, qiaohttp.Config{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { proxy(service, w, r) }))
	s.t.Cleanup(server.Close)
	caller := &http.Client{Transport: &qiaohttp.Transport{Base: server.Client().Transport}}
	return func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, nil)
		if err != nil {
			return err
		}
		response, err := caller.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if response.StatusCode >= http.StatusBadRequest {
			return fmt.Errorf("%s: %s", response.Status, body)
		}
		return err
	}
}

func (s *lampShop) repeatCall() error {
	return s.run(s.behindProxy(s.serveTake, func(service http.Handler, w http.ResponseWriter, r *http.Request) {
		service.ServeHTTP(httptest.NewRecorder(), r)
		service.ServeHTTP(w, r)
	}))
}

func (s *lampShop) loseXID() error {
	return s.run(s.behindProxy(s.serveTake, func(service http.Handler, w http.ResponseWriter, r *http.Request) {
		r.Header.Del(xid.Key)
		service.ServeHTTP(w, r)
	}))
}

func (s *lampShop) acceptEarly() error {
	accept := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) }
	return s.run(s.behindProxy(accept, http.Handler.ServeHTTP))
}

func (s *lampShop) leaveCallRunning() error {
	arrived := make(chan struct{})
	decided := make(chan struct{})
	defer close(decided)
	call := s.behindProxy(func(http.ResponseWriter, *http.Request) { close(arrived); <-decided }, http.Handler.ServeHTTP)
	return s.run(func(ctx context.Context) error {
		go func() { _ = call(ctx) }()
		<-arrived
		return s.take(ctx)
	})
}

func (s *lampShop) leaveWriteRunning() error {
	return s.run(func(ctx context.Context) error {
		tx, err := s.db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		s.t.Cleanup(func() { _ = tx.Rollback() })
		_, err = tx.ExecContext(ctx, takeLamp)
		return err
	})
}

func (s *lampShop) forgetContext() error {
	return s.run(func(context.Context) error { return s.take(s.t.Context()) })
}

// saveStaleValue adds five lamps to a count that it has loaded, while another transaction takes a lamp.
func (s *lampShop) saveStaleValue() error {
	var takeErr error
	err := s.run(func(ctx context.Context) error {
		var lamps int
		require.NoError(s.t, s.db.QueryRowContext(ctx, "SELECT n FROM stock WHERE id = 1").Scan(&lamps))
		takeErr = s.run(s.take)
		if takeErr != nil {
			return takeErr
		}
		_, err := s.db.ExecContext(ctx, "UPDATE stock SET n = ? WHERE id = 1", lamps+5)
		return err
	})
	if takeErr != nil { // Behind a wrapper, the query locks its row, so the other transaction is refused and tries again.
		require.NoError(s.t, s.manager.Run(s.t.Context(), tm.Options{Retries: 10}, s.take))
	}
	return err
}

// tryOnLockedRow runs a TCC try whose write the rollback of another transaction would overwrite.
func (s *lampShop) tryOnLockedRow() error {
	ignore := func(context.Context, int) error { return nil }
	try := func(ctx context.Context, _ int) error { return s.take(qiao.AllowLocal(ctx)) }
	action, err := tcc.Register(s.t.Context(), s.resources, tcc.Action[int]{Name: "take", Try: try, Confirm: ignore, Cancel: ignore})
	require.NoError(s.t, err)
	var tryErr error
	require.ErrorIs(s.t, s.run(func(ctx context.Context) error {
		require.NoError(s.t, s.take(ctx))
		tryErr = s.run(func(ctx context.Context) error { return action.Try(ctx, 1) })
		return errDeclined
	}), errDeclined)
	return tryErr
}

// rollBackUndoneRow rolls a sale back after a delivery of one lamp, which makes the row look as if it were restored.
func (s *lampShop) rollBackUndoneRow() error {
	return s.run(func(ctx context.Context) error {
		require.NoError(s.t, s.take(ctx))
		_, err := s.plain.Exec("UPDATE stock SET n = n + 1")
		require.NoError(s.t, err)
		return errDeclined
	})
}
