package qiao_test

import (
	"context"
	"database/sql"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/tm"
)

func assertPointer(t *testing.T, err error, anchor string) {
	t.Helper()
	require.Error(t, err, anchor)
	assert.True(t, strings.HasSuffix(err.Error(), " (see docs/errors.md#"+anchor+")"), "want %s: %v", anchor, err)
	assert.Equal(t, 1, strings.Count(err.Error(), "docs/errors.md"), err)
}

func TestErrorsOfStatementsPointToTheirEntries(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		q, _ := connectWithLog(t)
		db, err := q.OpenDBWith(t.Context(), qiao.DBConfig{Driver: driver, DSN: dsn, LockWait: 20 * time.Millisecond})
		require.NoError(t, err)
		local := qiao.AllowLocal(t.Context())
		exec := func(ctx context.Context, statement string) error {
			_, err := db.ExecContext(ctx, statement)
			return err
		}
		run := func(statement string) error {
			return q.Run(t.Context(), "order", func(ctx context.Context) error { return exec(ctx, statement) })
		}
		require.NoError(t, exec(local, "CREATE TABLE stock (id INT PRIMARY KEY, n INT)"))
		require.NoError(t, exec(local, "CREATE TABLE notes (n INT)"))
		require.NoError(t, exec(local, "INSERT INTO stock VALUES (1, 10), (7, 70)"))
		const take = "UPDATE stock SET n = n - 1 WHERE id = 1"

		assertPointer(t, exec(t.Context(), take), "datasourceerrlocalwrite")
		assertPointer(t, run("DROP TABLE notes"), "datasourceerrunsupported")
		assertPointer(t, run("UPDATE notes SET n = 1"), "datasourceerrnoprimarykey")
		assertPointer(t, run("UPDATE stock SET id = NULL"), "datasourceerrprimarykeychanged")

		var ended context.Context
		require.NoError(t, q.Run(t.Context(), "holder", func(ctx context.Context) error {
			ended = context.WithoutCancel(ctx)
			require.NoError(t, exec(ctx, take))
			assertPointer(t, run(take), "tmerrlockconflict")
			assertPointer(t, q.Run(t.Context(), "waiter", func(ctx context.Context) error { return execInTx(ctx, db, take) }), "tmerrlockconflict")

			tx, err := db.BeginTx(local, nil)
			require.NoError(t, err)
			_, err = tx.ExecContext(local, "DELETE FROM notes")
			require.NoError(t, err)
			_, err = tx.ExecContext(ctx, take)
			assertPointer(t, err, "datasourceerrmismatch")
			return tx.Rollback()
		}))
		assertPointer(t, exec(ended, take), "rmerrnotactive")

		require.NoError(t, exec(local, "DROP TABLE undo_log"))
		tx, err := q.Client().TM().Begin(t.Context(), tm.Options{})
		require.NoError(t, err)
		ctx, cancel := tx.Bind(t.Context())
		defer cancel()
		assertPointer(t, exec(ctx, "INSERT INTO stock VALUES (2, 10)"), "datasourceerrnoundotable")
		dialect, err := datasource.DialectOf(driver)
		require.NoError(t, err)
		require.NoError(t, datasource.CreateUndoTable(local, db, dialect)) // the rollback needs the undo table
		require.NoError(t, tx.Rollback(t.Context()))
	})
}

func execInTx(ctx context.Context, db *sql.DB, statement string) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := tx.ExecContext(ctx, statement); err != nil {
		return err
	}
	return tx.Commit()
}

func TestWarningsPointToTheirEntries(t *testing.T) {
	dsn := testenv.SQLite(t)
	q, log := connectWithLog(t)
	db := openOrders(t, q, "sqlite", dsn)
	withoutMiddleware := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer withoutMiddleware.Close()
	web := &http.Client{Transport: q.Transport(withoutMiddleware.Client().Transport)}
	send := func(ctx context.Context, method string) error {
		request, err := http.NewRequestWithContext(ctx, method, withoutMiddleware.URL, nil)
		require.NoError(t, err)
		response, err := web.Do(request)
		if err != nil {
			return err
		}
		return response.Body.Close()
	}

	_, err := db.Exec("INSERT INTO orders VALUES (1)")
	require.Error(t, err)
	require.NoError(t, q.Run(t.Context(), "order", func(context.Context) error { return send(t.Context(), "POST") }))
	require.NoError(t, q.Run(t.Context(), "order", func(ctx context.Context) error { return send(ctx, "GET") }))
	require.Error(t, q.Run(t.Context(), "order", func(ctx context.Context) error { return send(ctx, "POST") }))

	for _, anchor := range []string{
		"datasourceerrlocalwrite", "nothing-took-part", "request-without-context", "unverified-call", "missing-receipt",
	} {
		assert.Equal(t, 1, strings.Count(log.String(), " (see docs/errors.md#"+anchor+`)"`), "%s in %s", anchor, log)
	}
}

func TestAnUndoTableThatCannotBeCreatedPointsToItsEntry(t *testing.T) {
	dsn := testenv.SQLite(t)
	plain, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	defer plain.Close()
	_, err = plain.Exec("CREATE TABLE orders (id INT); CREATE INDEX undo_log ON orders (id)") // the index occupies the undo table's name
	require.NoError(t, err)

	q, _ := connectWithLog(t)
	_, err = q.OpenDB(t.Context(), "sqlite", dsn)
	require.ErrorIs(t, err, datasource.ErrNoUndoTable)
	assertPointer(t, err, "datasourceerrnoundotable")
}
