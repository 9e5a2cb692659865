package saga

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/qiao-tx/qiao/internal/host"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// App is the *qiao.App that qiao.Connect returns. It is an interface only so that this package need not import package
// qiao and its SQL parser. No other type implements it.
type App = host.App

// SetupConfig holds the settings of [SetupWith]. All fields are optional.
type SetupConfig struct {
	// Config holds the engine's settings. Leave out Store and Coordinator. Logger defaults to the App's logger.
	Config
	// Node names this process in the log. It must differ from the names of all other running processes. By default, each
	// start gets a new name, so the sagas of a crashed process continue when its lease has expired, within 25 s. With a
	// fixed name, they continue as soon as it has restarted.
	Node string
	// Keep is how long an ended saga stays in the log. Afterwards it cannot be compensated, and its business key starts a
	// new saga. The default is 30 days, and a negative value keeps all sagas. See [sagalog.SQL.Purge].
	Keep time.Duration
	// Prepare is called before the interrupted sagas are continued. Register the functions of state machines in it, with
	// [Engine.Func] or [Engine.Service], because a machine cannot continue without them.
	Prepare func(*Engine) error
}

// Setup returns a running Engine for the given sagas in code. Its log is in db, which must be a database of app, and each
// saga is a global transaction of the App's coordinator.
//
// Setup creates the log's tables if they are missing, and continues the sagas that a crash has interrupted. So call it once
// the steps' own clients are ready. Closing the App closes the engine.
func Setup(ctx context.Context, app App, db *sql.DB, flows ...Registrable) (*Engine, error) {
	return SetupWith(ctx, app, db, SetupConfig{}, flows...)
}

// SetupWith is like [Setup], with further settings.
func SetupWith(ctx context.Context, app App, db *sql.DB, cfg SetupConfig, flows ...Registrable) (*Engine, error) {
	if cfg.Store != nil || cfg.Coordinator != nil {
		return nil, errors.New("saga: SetupWith chooses Store and Coordinator; leave them out, or use Open")
	}
	h := host.Of(app)
	store, err := openLog(ctx, h, db, cfg.Node)
	if err != nil {
		return nil, err
	}
	cfg.Store = store
	cfg.Coordinator = h.Sagas.(Coordinator)
	cfg.Logger = cmp.Or(cfg.Logger, h.Log)
	engine, err := Open(ctx, cfg.Config)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	stop := func(ctx context.Context) error { return errors.Join(engine.Close(ctx), store.Close()) }
	err = engine.Register(ctx, flows...)
	if err == nil && cfg.Prepare != nil {
		err = cfg.Prepare(engine)
	}
	if err != nil {
		return nil, errors.Join(err, stop(ctx))
	}
	if err := h.OnClose(ctx, host.Engines, stop); err != nil {
		return nil, fmt.Errorf("saga: %w", err)
	}
	if _, err := engine.Recover(ctx); err != nil { // One stuck saga must not keep the service from starting.
		cfg.Logger.WarnContext(ctx, "saga: some interrupted sagas could not be continued", "error", err,
			"remedy", "if their code is missing, pass it to saga.Setup, or register it in SetupConfig.Prepare")
	}
	if cfg.Keep < 0 {
		return engine, nil
	}
	err = h.Clean(ctx, "old sagas", 6*time.Hour, func(ctx context.Context) error {
		_, err := store.Purge(ctx, time.Now().Add(-cmp.Or(cfg.Keep, 30*24*time.Hour)))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("saga: %w", err)
	}
	return engine, nil
}

// openLog opens the log in db, and creates its tables if they are missing.
func openLog(ctx context.Context, h *host.Host, db *sql.DB, node string) (*sagalog.SQL, error) {
	dialect, err := h.Dialect(ctx, db)
	if err != nil {
		return nil, fmt.Errorf("saga: %w", err)
	}
	script, err := sagalog.DDL(dialect.Name())
	if err != nil {
		return nil, err
	}
	if err := h.CreateTables(ctx, db, script, "run qiao saga tables"); err != nil {
		return nil, fmt.Errorf("saga: %w", err)
	}
	if node == "" {
		// The host's name alone would make two processes on one machine fence each other off.
		hostname, _ := os.Hostname()
		node = fmt.Sprintf("%.50s-%.12s", hostname, rand.Text())
	}
	return sagalog.OpenSQL(ctx, sagalog.Config{DB: db, Node: node})
}
