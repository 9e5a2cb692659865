package at_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestFunctionsWithDynamicSQL(t *testing.T) {
	e := onPostgres(t, settings{asWritten: true}, append(stock,
		"CREATE FUNCTION answer(q TEXT) RETURNS INT LANGUAGE plpgsql AS $$ DECLARE n INT; BEGIN EXECUTE (q) INTO n; RETURN n; END $$",
		`CREATE FUNCTION size(t TEXT) RETURNS INT LANGUAGE plpgsql AS $$ DECLARE n INT;
			BEGIN EXECUTE ('SELECT count(*) FROM ' || t) INTO n; RAISE DEBUG 'no update'; RETURN n; END $$`,
		"CREATE FUNCTION quiet(q TEXT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN RETURN answer(q); EXCEPTION WHEN OTHERS THEN RETURN 0; END $$",
	)...)
	const reads, writes = "SELECT count(*) FROM stock", "UPDATE stock SET n = 0 WHERE id = 1 RETURNING n"
	before := e.dump(allStock)
	ctx, x := e.global()
	var n, m int
	require.NoError(t, e.db.QueryRowContext(ctx, "SELECT answer($1), size('stock')", reads).Scan(&n, &m))
	assert.Equal(t, []int{3, 3}, []int{n, m})
	assert.ErrorIs(t, e.db.QueryRowContext(ctx, "SELECT answer($1)", writes).Scan(&n), sqlparse.ErrUnsupported)

	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	run := func(statement string, args ...any) error {
		_, err := tx.Exec(statement, args...)
		return err
	}
	require.NoError(t, run("SELECT answer($1)", reads))
	require.NoError(t, run("DELETE FROM stock WHERE id = 3"))
	for _, statement := range []string{"SELECT answer($1)", "SELECT quiet($1)", "UPDATE stock SET n = answer($1) WHERE id = 2"} {
		err := run(statement, writes)
		require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
		assert.ErrorContains(t, err, "the function answer may change rows")
	}
	require.NoError(t, run("SAVEPOINT own"))
	require.ErrorContains(t, run("SELECT answer($1)", "SELECT 1 / 0"), "division by zero")
	require.NoError(t, run("ROLLBACK TO own"))
	require.NoError(t, tx.QueryRow("SELECT answer($1)", reads).Scan(&n))
	assert.Equal(t, 2, n)
	require.NoError(t, run("DELETE FROM stock WHERE id = 2"))
	require.NoError(t, tx.Commit())
	assert.Equal(t, "1|10\n", e.dump("SELECT id, n FROM stock"))
	e.tc.rollback(x)
	assert.Equal(t, before, e.dump(allStock))
}
