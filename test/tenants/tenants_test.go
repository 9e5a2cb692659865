//go:build linux

package tenants

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/at"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
)

// credit adds 1 to a tenant's account, on a pool that keeps no idle connection.
type credit func(ctx context.Context) error

const creditStatement = "UPDATE account SET balance = balance + 1 WHERE id = 1"

// opener is one way to open a tenant's database.
type opener func(t *testing.T, app *qiao.App, cfg datasource.Config) (credit, error)

func creditOn(db *sql.DB) credit {
	db.SetMaxIdleConns(0)
	return func(ctx context.Context) error {
		_, err := db.ExecContext(ctx, creditStatement)
		return err
	}
}

func openDB(t *testing.T, app *qiao.App, cfg datasource.Config) (credit, error) {
	cfg.MaxConns = 4
	db, err := app.OpenDBWith(t.Context(), cfg)
	if err != nil {
		return nil, err
	}
	return creditOn(db), nil
}

func openAT(t *testing.T, app *qiao.App, cfg datasource.Config) (credit, error) {
	db, err := datasource.Open(t.Context(), app.Client().RM(), cfg)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { db.Close() })
	return creditOn(db), nil
}

func openXA(t *testing.T, app *qiao.App, cfg datasource.Config) (credit, error) {
	cfg.Mode = datasource.XA
	return openAT(t, app, cfg)
}

func openPgx(t *testing.T, app *qiao.App, cfg datasource.Config) (credit, error) {
	config, err := pgxpool.ParseConfig(cfg.DSN)
	if err != nil {
		return nil, err
	}
	config.AfterRelease = func(*pgx.Conn) bool { return false }
	pool, err := qiaopgx.OpenWithConfig(t.Context(), app.Client().RM(), cfg, config)
	if err != nil {
		return nil, err
	}
	t.Cleanup(pool.Close)
	return func(ctx context.Context) error {
		_, err := pool.Exec(ctx, creditStatement)
		return err
	}, nil
}

// application is a process that has opened all tenants of a server.
type application struct {
	*qiao.App
	server      *server
	coordinator string
	// relay carries the connection to the coordinator.
	relay *relay.Relay
	// credits has an entry for each tenant.
	credits []credit
}

func startApplication(t *testing.T, s *server, open opener, goroutines int) *application {
	a := &application{server: s, coordinator: servertest.Start(t), relay: relay.New(t), credits: make([]credit, len(s.dsns))}
	a.relay.LeadTo(a.coordinator)
	warnings := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	app, err := qiao.ConnectWith(t.Context(), qiao.Config{ApplicationID: "tenants", Addresses: []string{a.relay.Address()}, Logger: warnings})
	require.NoError(t, err)
	t.Cleanup(func() { app.Close(context.Background()) })
	a.App = app
	s.staysAvailable(t, "open", func() {
		forEach(t, len(s.dsns), goroutines, func(i int) (err error) {
			a.credits[i], err = open(t, app, datasource.Config{Driver: s.driver, DSN: s.dsns[i]})
			return err
		})
	})
	return a
}

// forEach calls work for 0 to n-1 on the given number of goroutines, and fails the test with the first error.
func forEach(t *testing.T, n, goroutines int, work func(i int) error) {
	t.Helper()
	var running sync.WaitGroup
	errs := make([]error, n)
	for first := range goroutines {
		running.Go(func() {
			for i := first; i < n; i += goroutines {
				errs[i] = work(i)
			}
		})
	}
	running.Wait()
	for i, err := range errs {
		require.NoError(t, err, tenantName(i))
	}
}

// commitAndRollBack credits a tenant twice, and rolls the second transaction back.
func (a *application) commitAndRollBack(ctx context.Context, tenant int) error {
	if err := a.Run(ctx, "credit", a.credits[tenant]); err != nil {
		return err
	}
	declined := errors.New("declined")
	err := a.Run(ctx, "declined credit", func(ctx context.Context) error {
		if err := a.credits[tenant](ctx); err != nil {
			return err
		}
		return declined
	})
	if errors.Is(err, declined) {
		return nil
	}
	return err
}

func (a *application) awaitPhaseTwo(t *testing.T) {
	c := operator.Client{Server: a.coordinator}
	require.Eventually(t, func() bool {
		open, err := c.Transactions(t.Context(), operator.Filter{})
		return err == nil && len(open.Items) == 0
	}, 5*time.Minute, 20*time.Millisecond)
}

func TestTenants(t *testing.T) {
	for name, driver := range map[string]string{"PostgreSQL": "pgx", "MariaDB": "mysql"} {
		t.Run(name, func(t *testing.T) {
			s := startServer(t, driver)
			t.Run("OpenDB creates the undo tables", func(t *testing.T) {
				a := startApplication(t, s, openDB, len(s.dsns))
				a.testTransactions(t)
				a.testOneTransactionOnAllTenants(t)
				a.testReconnect(t)
			})
			s.createUndoTables(t)
			if driver == "mysql" { // on MySQL, XA also keeps the sessions of finished branches
				t.Run("XA keeps few sessions", func(t *testing.T) { startApplication(t, s, openXA, 1).testTransactions(t) })
			}
			t.Run("all ways", func(t *testing.T) {
				if !*long {
					testenv.LeftTo(t, "make tenants")
				}
				ways := map[string]opener{"OpenDB": openDB, "Open": openAT, "XA": openXA}
				if driver == "pgx" {
					ways["pgx"] = openPgx
				}
				for name, open := range ways {
					t.Run(name+" at once", func(t *testing.T) { startApplication(t, s, open, len(s.dsns)) })
					t.Run(name+" in turn", func(t *testing.T) { startApplication(t, s, open, 1).testTransactions(t) })
				}
				t.Run("purge", func(t *testing.T) { testPurge(t, s) })
			})
		})
	}
}

// checkCredits runs work, which must add n to the account of each tenant, while the server stays available.
func (a *application) checkCredits(t *testing.T, name string, n int, work func()) {
	s := a.server
	for i := range s.dsns {
		s.exec(t, "UPDATE "+tenantName(i)+".account SET balance = 0")
	}
	s.staysAvailable(t, name, func() {
		work()
		a.awaitPhaseTwo(t)
	})
	for i := range s.dsns {
		require.Equal(t, n, s.number(t, "SELECT balance FROM "+tenantName(i)+".account"), tenantName(i))
	}
	require.Empty(t, servertest.Hazards(t, a.coordinator))
}

func (a *application) testTransactions(t *testing.T) {
	a.checkCredits(t, "a commit and a rollback on each tenant", 1, func() {
		forEach(t, len(a.credits), 2, func(i int) error { return a.commitAndRollBack(t.Context(), i) })
	})
}

// The coordinator commits all AT branches of a transaction at once.
func (a *application) testOneTransactionOnAllTenants(t *testing.T) {
	a.checkCredits(t, "one transaction on all tenants", 1, func() {
		require.NoError(t, a.RunWith(t.Context(), qiao.Options{Name: "credit all", Timeout: 10 * time.Minute}, func(ctx context.Context) error {
			forEach(t, len(a.credits), 1, func(i int) error { return a.credits[i](ctx) })
			return nil
		}))
	})
}

// A new connection registers all resources in one message.
func (a *application) testReconnect(t *testing.T) {
	c := operator.Client{Server: a.coordinator}
	hungUp := time.Now()
	a.relay.HangUp()
	require.Eventually(t, func() bool {
		services, err := c.Services(t.Context())
		return err == nil && slices.ContainsFunc(services.Items, func(s operator.Service) bool {
			return s.Since.After(hungUp) && len(s.Resources) == len(a.credits)
		})
	}, time.Minute, 20*time.Millisecond)
	t.Log("registered again after", time.Since(hungUp))
	require.NoError(t, a.commitAndRollBack(t.Context(), len(a.credits)-1))
}

// Once a day, the coordinator asks all resources at the same time to clean undo_log.
func testPurge(t *testing.T, s *server) {
	resources := make([]*at.Resource, len(s.dsns))
	startApplication(t, s, func(t *testing.T, app *qiao.App, cfg datasource.Config) (credit, error) {
		plain, err := sql.Open(cfg.Driver, cfg.DSN)
		if err != nil {
			return nil, err
		}
		defer plain.Close()
		inner, err := plain.Driver().(driver.DriverContext).OpenConnector(cfg.DSN)
		if err != nil {
			return nil, err
		}
		cfg.Without = client.StrictWrites // StrictWrites would hide the connector's type
		connector, err := datasource.Wrap(t.Context(), app.Client().RM(), inner, cfg)
		if err != nil {
			return nil, err
		}
		t.Cleanup(func() { connector.(*at.Connector).Close() })
		resources[slices.Index(s.dsns, cfg.DSN)] = connector.(*at.Connector).Resource()
		return nil, nil
	}, 1)
	s.staysAvailable(t, "purge", func() {
		forEach(t, len(resources), len(resources), func(i int) error { return resources[i].DeleteUndo(t.Context(), 24*time.Hour) })
	})
}
