package capability_test

import (
	"context"
	"database/sql"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/internal/capability"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

type wrapper struct{ rm.Coordinator }

func (w wrapper) Unwrap() rm.Coordinator { return w.Coordinator }

// queueSpy calls queued before a reservation waits.
type queueSpy struct {
	wrapper
	rm.LockReserver
	queued func()
}

func (s queueSpy) ReserveLocks(ctx context.Context, r rm.Reservation) error {
	if r.Wait > 0 {
		s.queued()
	}
	return s.LockReserver.ReserveLocks(ctx, r)
}

func connect(t *testing.T) *client.Client {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	return c
}

// open returns a database with a stock of 10, and the log output of datasource.Open.
func open(t *testing.T, c rm.Coordinator) (*sql.DB, string) {
	dsn := filepath.Join(t.TempDir(), "db") + "?_pragma=journal_mode(wal)&_pragma=busy_timeout(60000)"
	plain, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	defer plain.Close()
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, datasource.SQLite))
	_, err = plain.Exec("CREATE TABLE stock (id INT NOT NULL PRIMARY KEY, n INT); INSERT INTO stock VALUES (1, 10)")
	require.NoError(t, err)
	var log strings.Builder
	db, err := datasource.Open(t.Context(), c, datasource.Config{
		Driver: "sqlite", DSN: dsn, LockWait: time.Minute, Log: slog.New(slog.NewTextHandler(&log, nil)),
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db, log.String()
}

func TestAWrapperWithUnwrapKeepsTheQueue(t *testing.T) {
	c := connect(t)
	holder, err := c.TM().Begin(t.Context(), tm.Options{})
	require.NoError(t, err)
	rollBack := func() { _ = holder.Rollback(t.Context()) }
	defer rollBack()
	db, log := open(t, wrapper{queueSpy{wrapper{c.RM()}, c.RM().(rm.LockReserver), rollBack}})
	require.Empty(t, log)
	sell := func(ctx context.Context) error {
		tx, err := db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "UPDATE stock SET n = n - 1 WHERE id = 1")
		require.NoError(t, err)
		return tx.Commit()
	}
	ctx, cancel := holder.Bind(t.Context())
	defer cancel()
	require.NoError(t, sell(ctx))
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, sell))
	var n int
	require.NoError(t, db.QueryRow("SELECT n FROM stock").Scan(&n))
	require.Equal(t, 9, n)
}

func TestOpenWarnsOfAWrapperWithoutUnwrap(t *testing.T) {
	_, log := open(t, struct{ rm.Coordinator }{connect(t).RM()})
	require.Regexp(t, `level=WARN .*queue.*LockReserver.*Unwrap\(\) rm.Coordinator`, log)
}

func TestUnwrapKeepsEveryCapability(t *testing.T) {
	c := connect(t).RM()
	direct := capability.Of(c)
	require.Empty(t, direct.Missing)
	require.NotNil(t, direct.Closer)
	require.True(t, reflect.DeepEqual(direct, capability.Of(wrapper{wrapper{c}})))
	require.Len(t, capability.Of(wrapper{}).Missing, 5)
}

// A type assertion on a coordinator would miss the interfaces behind a wrapper, or panic.
func TestNoOtherPackageAssertsACoordinatorsType(t *testing.T) {
	require.NoError(t, filepath.WalkDir("../..", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		text, err := os.ReadFile(name)
		require.False(t, strings.Contains(strings.ToLower(string(text)), "coordinator.("), "%s: use capability.Of", name)
		return err
	}))
}
