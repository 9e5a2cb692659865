package at_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// A program that iterates over a FOR UPDATE result outside of a local transaction may change each row on another
// connection, because the database's locks end with the statement.
func TestLockedRowsAreChangedWhileTheyAreRead(t *testing.T) {
	onEachDatabase(t, settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump("SELECT id, n FROM stock ORDER BY id")
		ctx, x := e.global()
		rows, err := e.db.QueryContext(ctx, "SELECT id FROM stock ORDER BY id FOR UPDATE")
		require.NoError(t, err)
		defer rows.Close()
		changed := 0
		for rows.Next() {
			var id int
			require.NoError(t, rows.Scan(&id))
			e.exec(ctx, "UPDATE stock SET n = n + 1 WHERE id = ?", id)
			changed++
		}
		require.NoError(t, rows.Err())
		require.Greater(t, changed, 1)
		require.NotEqual(t, before, e.dump("SELECT id, n FROM stock ORDER BY id"))
		e.tc.rollback(x)
		require.Equal(t, before, e.dump("SELECT id, n FROM stock ORDER BY id"))
		require.Equal(t, "0", e.undoRows())
	})
}

// arguments is a statement with arguments of driver-specific types.
type arguments struct {
	text string
	args []any
}

// checkArguments runs each statement outside of a global transaction, and then in a global transaction that rolls back.
func checkArguments(t *testing.T, e *env, statements []arguments) {
	const all = "SELECT id, n FROM stock ORDER BY id"
	for _, s := range statements {
		before := e.dump(all)
		_, err := e.plain.ExecContext(t.Context(), s.text, s.args...)
		require.NoError(t, err, s.text)
		want := e.dump(all)
		require.NotEqual(t, before, want, s.text)
		_, err = e.db.ExecContext(t.Context(), s.text, s.args...)
		require.NoError(t, err, "%s outside of a global transaction", s.text)

		e.run("DELETE FROM stock")
		e.run("INSERT INTO stock (id, n) VALUES (1, 10), (2, 20)")
		before = e.dump(all)
		ctx, x := e.global()
		e.exec(ctx, s.text, s.args...)
		require.NotEqual(t, before, e.dump(all), s.text)
		e.tc.rollback(x)
		require.Equal(t, before, e.dump(all), s.text)
		require.Equal(t, "0", e.undoRows(), s.text)
	}
}

var twoNumbers = []string{"CREATE TABLE stock (id INTEGER PRIMARY KEY, n INTEGER)", "INSERT INTO stock VALUES (1, 1), (2, 2)"}

func TestArgumentsOfPgx(t *testing.T) {
	e := onPostgres(t, settings{}, twoNumbers...)
	checkArguments(t, e, []arguments{
		{"UPDATE stock SET n = n + @by WHERE id = @id OR n > @by + 90000", []any{pgx.NamedArgs{"id": 1, "by": 7}}},
		{"UPDATE stock SET n = n + @by WHERE id = @id", []any{pgx.StrictNamedArgs{"id": 2, "by": 7}}},
		{"UPDATE stock SET n = n + $1 WHERE id = $2", []any{pgx.QueryExecModeSimpleProtocol, 7, 2}},
		{"UPDATE stock SET n = n + @by", []any{pgx.QueryExecModeExec, pgx.NamedArgs{"by": 7}}},
		{"DELETE FROM stock WHERE id = ANY($1)", []any{[]int{1}}},
	})
	ctx, _ := e.global()
	var n int
	require.NoError(t, e.db.QueryRowContext(ctx, "SELECT n FROM stock WHERE id = @id FOR UPDATE", pgx.NamedArgs{"id": 2}).Scan(&n))
	require.Equal(t, 20, n)
	require.NoError(t, e.db.QueryRowContext(ctx, "SELECT n FROM stock WHERE id = @id", pgx.NamedArgs{"id": 2}).Scan(&n))
	require.Equal(t, 20, n)
}

func TestNamedArgumentsOfSQLite(t *testing.T) {
	e := onSQLite(t, settings{}, twoNumbers...)
	id, by := sql.Named("id", 1), sql.Named("by", 7)
	checkArguments(t, e, []arguments{
		{"UPDATE stock SET n = n + :by WHERE id = :id", []any{id, by}},
		{"UPDATE stock SET n = $by WHERE id = @id OR n = @id AND n <> $by", []any{id, by}},
		{"INSERT INTO stock (n) VALUES (:by)", []any{by}},
		{"DELETE FROM stock WHERE id = :id", []any{id}},
	})
	ctx, _ := e.global()
	_, err := e.db.ExecContext(ctx, "UPDATE stock SET n = :by WHERE id = :id", id)
	require.Error(t, err, "an argument is missing")
}

// PostgreSQL programs that are tested on SQLite use placeholders such as $1 there too.
func TestNumberedArgumentsOfSQLite(t *testing.T) {
	e := onSQLite(t, settings{}, twoNumbers...)
	const all = "SELECT id, n FROM stock ORDER BY id"
	for text, args := range map[string][]any{
		"UPDATE stock SET n = n + $1":                                                     {7},
		"UPDATE stock SET n = n + $2 WHERE id = $1":                                       {1, 7},
		"UPDATE stock SET n = $2 WHERE id = $1 AND $2 < ABS(RANDOM()) + 99":               {2, 7},
		"UPDATE stock SET n = n + ?2 WHERE id = ?1":                                       {1, 7},
		"INSERT INTO stock (n, id) VALUES ($2, $1) RETURNING n":                           {5, 7},
		"INSERT INTO stock (n, id) VALUES ($2, $1) ON CONFLICT (id) DO UPDATE SET n = $3": {1, 7, 8},
		"DELETE FROM stock WHERE id = $1":                                                 {1},
	} {
		before := e.dump(all)
		plain, err := e.plain.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		_, err = plain.ExecContext(t.Context(), text, args...)
		require.NoError(t, err, text)
		var want string
		require.NoError(t, plain.QueryRowContext(t.Context(), "SELECT group_concat(id || ' ' || n) FROM stock").Scan(&want))
		require.NoError(t, plain.Rollback())

		ctx, x := e.global()
		e.exec(ctx, text, args...)
		var got string
		require.NoError(t, e.plain.QueryRowContext(t.Context(), "SELECT group_concat(id || ' ' || n) FROM stock").Scan(&got))
		require.Equal(t, want, got, text)
		e.tc.rollback(x)
		require.Equal(t, before, e.dump(all), text)
	}
}

// Arrays can be scanned as on the plain driver, even from rows that AT has buffered.
func TestArraysOfPostgres(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE doc (id INTEGER PRIMARY KEY, tags TEXT[])", "INSERT INTO doc VALUES (1, ARRAY['a', 'b c'])")
	types := pgtype.NewMap()
	ctx, x := e.global()
	for _, query := range []string{
		"SELECT tags FROM doc",
		"SELECT tags FROM doc FOR UPDATE",
		"UPDATE doc SET tags = tags RETURNING tags",
	} {
		var tags []string
		require.NoError(t, e.db.QueryRowContext(ctx, query).Scan(types.SQLScanner(&tags)), query)
		assert.Equal(t, []string{"a", "b c"}, tags, query)
	}
	e.exec(ctx, "UPDATE doc SET tags = $1", []string{"x"})
	e.tc.rollback(x)
	require.Equal(t, "{a,\"b c\"}\n", e.dump("SELECT tags FROM doc"))
}

// The driver's raw connection is available for driver-specific features. AT refuses it where a rollback would not undo
// its changes.
func TestTheDriversOwnConnection(t *testing.T) {
	e := onPostgres(t, settings{}, twoNumbers...)
	conn, err := e.db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	copied := func(ctx context.Context, id int) error {
		return conn.Raw(func(c any) error {
			return wrap.Lend(ctx, c, func(own any) error {
				_, err := own.(*stdlib.Conn).Conn().CopyFrom(ctx, pgx.Identifier{"stock"}, []string{"id", "n"}, pgx.CopyFromRows([][]any{{id, 0}}))
				return err
			})
		})
	}
	require.NoError(t, copied(t.Context(), 10))
	require.Equal(t, "3\n", e.dump("SELECT COUNT(*) FROM stock"))

	ctx, _ := e.global()
	require.ErrorIs(t, copied(ctx, 11), sqlparse.ErrUnsupported)
	tx, err := conn.BeginTx(ctx, nil)
	require.NoError(t, err)
	require.ErrorIs(t, copied(t.Context(), 11), sqlparse.ErrUnsupported, "the local transaction is part of the global one")
	require.NoError(t, tx.Rollback())
	require.NoError(t, copied(t.Context(), 11))
}

// If multiStatements is on, the driver's raw connection returns a result for each statement of a text.
func TestResultsOnTheDriversOwnConnection(t *testing.T) {
	for _, several := range []bool{false, true} {
		setting := settings{dsn: func(cfg *mysql.Config) { cfg.MultiStatements = several }}
		onMySQL(t, setting, twoNumbers, func(t *testing.T, e *env) {
			conn, err := e.db.Conn(t.Context())
			require.NoError(t, err)
			defer conn.Close()
			execute := func(text string) (affected []int64, err error) {
				err = conn.Raw(func(c any) error {
					return wrap.Lend(t.Context(), c, func(own any) error {
						//lint:ignore SA1019 programs do it as the driver's documentation does
						result, err := own.(driver.Execer).Exec(text, nil)
						if err == nil {
							affected = result.(mysql.Result).AllRowsAffected()
						}
						return err
					})
				})
				return affected, err
			}
			affected, err := execute("UPDATE stock SET n = 5")
			require.NoError(t, err)
			require.Equal(t, []int64{2}, affected)
			affected, err = execute("DELETE FROM stock WHERE id = 1; DELETE FROM stock")
			if !several {
				require.Equal(t, uint16(1064), wrap.MySQLNumber(err), "%v", err)
				return
			}
			require.NoError(t, err)
			require.Equal(t, []int64{1, 1}, affected)
		})
	}
}

// A semicolon inside a statement must not change how it runs. If the driver interpolates arguments, the server gets the
// same text as without AT.
func TestASemicolonInAStatementWithArguments(t *testing.T) {
	onMySQL(t, settings{dsn: func(cfg *mysql.Config) { cfg.InterpolateParams = true }}, twoNumbers, func(t *testing.T, e *env) {
		for _, db := range []*sql.DB{e.plain, e.db} {
			rows, err := db.QueryContext(t.Context(), "SELECT ?, ';'", 7)
			require.NoError(t, err)
			names, err := rows.Columns()
			require.NoError(t, err)
			require.NoError(t, rows.Close())
			require.Equal(t, []string{"7", ";"}, names)
			result, err := db.ExecContext(t.Context(), "UPDATE stock SET n = n + ?; -- all; of them", 1)
			require.NoError(t, err)
			affected, err := result.RowsAffected()
			require.NoError(t, err)
			require.Equal(t, int64(2), affected)
			_, err = db.ExecContext(t.Context(), "SELECT n, ';' FROM stock")
			require.NoError(t, err, "rows that nobody wants are passed over")
			_, err = db.ExecContext(t.Context(), "KILL ? /* ; */", 1<<30)
			require.Equal(t, uint16(1094), wrap.MySQLNumber(err), "no such session: %v", err)
			_, err = db.ExecContext(t.Context(), "DELETE FROM stock WHERE id = ?; DELETE FROM stock", 1)
			require.Equal(t, uint16(1064), wrap.MySQLNumber(err), "%v", err)
		}
	})
}

// Some programs run every statement through Query, including changes.
func TestAChangeAsAQueryIsProtected(t *testing.T) {
	onEachDatabase(t, settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		ctx, x := e.global()
		rows, err := e.db.QueryContext(ctx, "UPDATE stock SET n = n + ? WHERE id = ?", 1, 1)
		require.NoError(t, err)
		require.False(t, rows.Next())
		require.NoError(t, rows.Close())
		prepared, err := e.db.PrepareContext(ctx, "UPDATE stock SET n = n + ? WHERE id = ?")
		require.NoError(t, err)
		defer prepared.Close()
		require.ErrorIs(t, prepared.QueryRowContext(ctx, 1, 2).Scan(new(int)), sql.ErrNoRows)
		require.NotEqual(t, before, e.dump(allStock))
		e.tc.rollback(x)
		require.Equal(t, before, e.dump(allStock))
	})
}

// AT returns the database's own error for a statement that does not parse, so that programs can check its code.
func TestTheDatabaseJudgesWhatDoesNotParse(t *testing.T) {
	onEachDatabase(t, settings{}, stock, func(t *testing.T, e *env) {
		if e.dialect == schema.SQLite {
			return // SQLite's driver parses a text only when it executes it.
		}
		ctx, _ := e.global()
		const text = "SELECT 'foo"
		_, want := e.plain.ExecContext(t.Context(), text)
		require.NotEqual(t, codes(nil), codes(want))
		_, err := e.db.ExecContext(ctx, text)
		require.Equal(t, codes(want), codes(err))
		_, err = e.db.PrepareContext(ctx, text)
		require.Equal(t, codes(want), codes(err))
	})
}

// codes returns the error codes by which programs distinguish database errors.
func codes(err error) []any { return []any{wrap.MySQLNumber(err), wrap.SQLState(err)} }
