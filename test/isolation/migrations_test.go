package isolation

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

func TestStrictModeRecognizesAMigrationByItsDDL(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		ctx := t.Context()
		const seed, record = "UPDATE account SET n = 1", "INSERT INTO versions VALUES (2)"
		run(ctx, t, b.usual, "CREATE TABLE versions (n INT)")
		assert.ErrorIs(t, inAutocommit(record)(ctx, b.db), datasource.ErrLocalWrite)

		for _, ddl := range []string{"CREATE TABLE coupon (id INT)", "-- step 2\nalter table coupon ADD n INT", "CREATE INDEX i ON coupon (n)", "DROP TABLE coupon"} {
			assert.NoError(t, inLocalTx(ddl+";"+seed+";"+record)(ctx, b.db), ddl)
			assert.ErrorIs(t, inLocalTx(seed)(ctx, b.db), datasource.ErrLocalWrite, "the next transaction is no migration")
		}
		assert.NoError(t, inAutocommit("CREATE TABLE a (id INT);DELETE FROM versions;"+record)(ctx, b.db))
		assert.ErrorIs(t, inAutocommit(record)(ctx, b.db), datasource.ErrLocalWrite)
		assert.NoError(t, inLocalTx("CREATE TABLE IF NOT EXISTS b (id INT);"+record)(ctx, b.db))

		for _, ddl := range []string{"CREATE TABLE IF NOT EXISTS b (id INT)", "CREATE TEMPORARY TABLE c (id INT);DROP TABLE c"} {
			assert.ErrorIs(t, inLocalTx(ddl+";"+seed)(ctx, b.db), datasource.ErrLocalWrite, ddl)
		}
		err := b.tm.Run(ctx, tm.Options{}, func(context.Context) error { return inLocalTx("CREATE TABLE d (id INT);"+seed)(ctx, b.db) })
		assert.ErrorIs(t, err, datasource.ErrLocalWrite, "the code has lost its context")

		tx, err := b.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		defer tx.Rollback()
		_, err = tx.Exec("CREATE TABLE a (id INT)")
		require.Error(t, err)
		_, err = tx.Exec(seed)
		assert.ErrorIs(t, err, datasource.ErrLocalWrite, "the DDL has failed")
	})
}

func TestStrictModeRecognizesAMigrationOnPgx(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	ctx := t.Context()
	pool, err := qiaopgx.Open(ctx, newRM(t, b.nodes[0]), datasource.Config{DSN: b.dsn})
	require.NoError(t, err)
	defer pool.Close()
	tx, err := pool.Begin(ctx)
	require.NoError(t, err)
	for _, statement := range []string{"CREATE TABLE coupon (id INT)", "INSERT INTO coupon VALUES (1)"} {
		_, err = tx.Exec(ctx, statement)
		assert.NoError(t, err)
	}
	require.NoError(t, tx.Commit(ctx))
	_, err = pool.Exec(ctx, "INSERT INTO coupon VALUES (2)")
	assert.ErrorIs(t, err, datasource.ErrLocalWrite)
}

func TestAMissingUndoTablePointsToTheManual(t *testing.T) {
	_, err := datasource.Open(t.Context(), newRM(t, servertest.Start(t)), datasource.Config{Driver: "sqlite", DSN: testenv.SQLite(t)})
	assert.ErrorIs(t, err, datasource.ErrNoUndoTable)
	assert.ErrorContains(t, err, "(see docs/errors.md#datasourceerrnoundotable)")
}

// defineFunction creates or replaces a stored function, unseen by b.db.
func (b *bank) defineFunction(t *testing.T, name, body string) {
	form := "CREATE OR REPLACE FUNCTION %s() RETURNS INT LANGUAGE plpgsql AS 'BEGIN %s; END'"
	if b.driver == "mysql" {
		run(t.Context(), t, b.plain, "DROP FUNCTION IF EXISTS "+name)
		form = "CREATE FUNCTION %s() RETURNS INT BEGIN %s; END"
	}
	run(t.Context(), t, b.plain, fmt.Sprintf(form, name, body))
}

func TestTheNextStatementNoticesAReplacedFunction(t *testing.T) {
	const harmless, writing = "RETURN 1", "INSERT INTO keyless VALUES (1); RETURN 1"
	inEachServerBank(t, func(t *testing.T, b *bank) {
		dsns := []string{b.dsn}
		if b.driver == "mysql" { // This user cannot read the functions' bodies.
			dsns = append(dsns, b.newUser(t, "SELECT, INSERT, UPDATE, DELETE, EXECUTE ON *"))
		}
		ctx, end := b.begin(t)
		defer end()
		for i, dsn := range dsns {
			b.dsn = dsn
			b.useDefaults(t)
			b.defineFunction(t, "charge", "RETURN fee()")
			for _, statement := range []string{"SELECT fee()", "UPDATE account SET n = charge() WHERE id = 1"} {
				b.defineFunction(t, "fee", harmless)
				run(ctx, t, b.db, statement)
				b.defineFunction(t, "fee", writing)
				assert.ErrorIs(t, inLocalTx(statement)(ctx, b.db), datasource.ErrUnsupported, statement)
			}

			late := fmt.Sprint("late", i)
			require.Error(t, inAutocommit("SELECT "+late+"()")(ctx, b.db))
			b.defineFunction(t, late, writing)
			assert.ErrorIs(t, inAutocommit("SELECT "+late+"()")(ctx, b.db), datasource.ErrUnsupported, "a new function")

			b.defineFunction(t, "fee", harmless)
			run(ctx, t, b.db, "SELECT fee()")
			tx, err := b.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
			require.NoError(t, err)
			run(ctx, t, tx, "SELECT * FROM pg_fees")
			b.defineFunction(t, "fee", writing)
			_, err = tx.ExecContext(ctx, "SELECT fee()")
			assert.ErrorIs(t, err, datasource.ErrUnsupported, "in an older snapshot")
			require.NoError(t, tx.Rollback())
		}
		assert.Equal(t, "0", resultOf(b.plain.Query("SELECT count(*) FROM keyless")))
	})
}
