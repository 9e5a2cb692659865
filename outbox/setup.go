package outbox

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/host"
	undo "github.com/qiao-tx/qiao/script/client/at/db"
)

// App is the *qiao.App that qiao.Connect returns. It is an interface only so that this package need not import package
// qiao and its SQL parser. No other type implements it.
type App = host.App

// Setup returns the outbox of db, which must be a database of app. It creates the outbox's tables if they are missing, and
// runs a relay until the App is closed. The relay passes committed messages to send; see [RelayConfig.Send].
func Setup(ctx context.Context, app App, db *sql.DB, send func(ctx context.Context, messages []Message) error) (*Outbox, error) {
	return SetupWith(ctx, app, db, RelayConfig{Send: send})
}

// SetupWith is like [Setup], with further settings. Logger defaults to the App's logger.
func SetupWith(ctx context.Context, app App, db *sql.DB, cfg RelayConfig) (*Outbox, error) {
	h := host.Of(app)
	dialect, err := h.Dialect(ctx, db)
	if err != nil {
		return nil, fmt.Errorf("outbox: %w", err)
	}
	// The dialect is known, so its scripts exist.
	undoScript, _ := undo.Scripts.ReadFile(dialect.Name() + ".sql")
	script, _ := DelayedDDL(dialect.Driver())
	if err := h.CreateTables(ctx, db, script, "run qiao outbox-table --delayed"); err != nil {
		return nil, fmt.Errorf("outbox: %w", err)
	}
	// The relay reads undo_log, which OpenDB does not create under XA.
	if err := h.CreateTables(ctx, db, string(undoScript), "run qiao undo-table"); err != nil {
		return nil, fmt.Errorf("outbox: %w", err)
	}
	out, err := Open(ctx, db, dialect.Driver())
	if err != nil {
		return nil, err
	}
	cfg.Logger = cmp.Or(cfg.Logger, h.Log)
	relay, err := StartRelay(out, cfg)
	if err != nil {
		return nil, err
	}
	if err := h.OnClose(ctx, host.Relays, relay.Shutdown); err != nil {
		return nil, fmt.Errorf("outbox: %w", err)
	}
	return out, nil
}

// SetupInbox returns the inbox of the named consumer in db, which must be a database of app. It creates the inbox's table
// if that is missing. Until the App is closed, it deletes records that are older than keep, which must be longer than the
// broker's retention time.
//
// The work of [Inbox.Apply] may write without a global transaction. Under AT, its writes respect global locks.
func SetupInbox(ctx context.Context, app App, db *sql.DB, consumer string, keep time.Duration) (*Inbox, error) {
	if keep <= 0 {
		return nil, fmt.Errorf("inbox: keep is %v: pass a time that is longer than the broker keeps its messages", keep)
	}
	h := host.Of(app)
	dialect, err := h.Dialect(ctx, db)
	if err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}
	script, _ := InboxDDL(dialect.Driver()) // The dialect is known, so its script exists.
	if err := h.CreateTables(ctx, db, script, "run qiao inbox-table"); err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}
	box, err := OpenInbox(ctx, db, dialect.Driver(), consumer)
	if err != nil {
		return nil, err
	}
	box.acceptsWrites = true
	err = h.Clean(ctx, "old records of the inbox", time.Hour, func(ctx context.Context) error {
		_, err := box.Clean(ctx, keep)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}
	return box, nil
}
