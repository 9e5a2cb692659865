package at_test

import (
	"database/sql/driver"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// These tests cover AT's search for rows that a statement names by key but does not change.

// inEachPosition calls test for each position that a statement can have in its local transaction. earlier lists the
// preceding statements, and is nil for autocommit.
func inEachPosition(test func(name string, earlier []string)) {
	test("autocommit", nil)
	test("first", []string{})
	test("later", []string{"UPDATE tally SET n = n + 1 WHERE id = 1"})
}

// countAfter runs a statement in a global transaction that it then rolls back, and returns the number of changed rows.
func (e *env) countAfter(earlier []string, statement string, args ...any) int64 {
	ctx, x := e.global()
	defer e.tc.rollback(x)
	exec := e.db.ExecContext
	if earlier != nil {
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(e.t, err)
		defer func() { assert.NoError(e.t, tx.Commit()) }()
		exec = tx.ExecContext
	}
	for _, statement := range earlier {
		_, err := exec(ctx, statement)
		require.NoError(e.t, err)
	}
	result, err := exec(ctx, statement, args...)
	require.NoError(e.t, err, "%.100s", statement)
	n, err := result.RowsAffected()
	require.NoError(e.t, err)
	return n
}

var tally = []string{"CREATE TABLE tally (id INT PRIMARY KEY, n INT)", "INSERT INTO tally VALUES (1, 0)"}

func TestRoundTripsDoNotGrowWithTheMissedValues(t *testing.T) {
	var rows, codes, serials []string
	for i := range 5000 {
		rows = append(rows, fmt.Sprintf("(%d, 'c%[1]d', 1, %[1]d, %[1]d)", i))
		codes = append(codes, fmt.Sprintf("'c%d'", i))
		serials = append(serials, fmt.Sprint(i))
	}
	parts := partsOnEach(settings{asWritten: true}, append([]string{
		"CREATE TABLE coupon (id INT PRIMARY KEY, code VARCHAR(9) UNIQUE, shop INT, serial INT, n INT, UNIQUE (shop, serial))",
		"INSERT INTO coupon VALUES " + strings.Join(rows, ", "),
	}, tally...), func(t *testing.T, e *env) {
		connector, w := e.countedUser("ALL")
		service := e.reopen(settings{asWritten: true, wrap: func(driver.Connector) driver.Connector { return connector }})
		for condition, values := range map[string][]string{"code IN": codes, "shop = 1 AND serial IN": serials} {
			inEachPosition(func(position string, earlier []string) {
				trips := func(n int, expected int64) int64 {
					where := condition + " (" + strings.Join(values[:n], ", ") + ")"
					return w.leastRoundTrips(expected, func() {}, func() {
						require.Positive(t, service.countAfter(earlier, "UPDATE coupon SET n = 7 WHERE n = 0 AND "+where))
					})
				}
				few := trips(50, 100)
				many := trips(5000, few+12)
				t.Logf("%s, %s: %d round trips for 50 values, %d for 5,000", condition, position, few, many)
				assert.LessOrEqual(t, many, few+12, position)
			})
		}
		require.NoError(t, service.db.Close())
	})
	delete(parts, "SQLite")
	testenv.Together(t, parts)
}

// PostgreSQL compares a column with an out-of-range value without an error, but refuses to convert that value to the
// column's type.
func TestAValueThatItsColumnCannotHoldMatchesNothing(t *testing.T) {
	e := onPostgres(t, settings{asWritten: true}, append([]string{
		"CREATE DOMAIN positive AS INT CHECK (VALUE > 0)",
		"CREATE TABLE t (id SMALLINT PRIMARY KEY, k NUMERIC(8) UNIQUE, i INT UNIQUE, s VARCHAR(3) UNIQUE, r REAL UNIQUE, p positive UNIQUE, n INT)",
		"INSERT INTO t VALUES (1, 1, 1, 'a', 1, 1, 0)",
	}, tally...)...)
	for condition, want := range map[string]int64{
		"k = 123456789": 0, "k = '123456789'": 0, "k = 99999999.5": 0, "k IN (1, 123456789)": 1, "id = 70000": 0, "i = 3000000000": 0,
		"i IN (1, 3000000000)": 1, "s = 'abcd'": 0, "r = 1e300": 0, "p = -1": 0, "k = 'NaN'": 0, "k = 1e400": 0, "i = 99999999999999999999": 0,
	} {
		inEachPosition(func(position string, earlier []string) {
			assert.Equal(t, want, e.countAfter(earlier, "UPDATE t SET n = 1 WHERE "+condition), "%s: %s", position, condition)
			assert.Equal(t, want, e.countAfter(earlier, "DELETE FROM t WHERE "+condition), "%s: %s", position, condition)
		})
	}
	inEachPosition(func(position string, earlier []string) {
		assert.Zero(t, e.countAfter(earlier, "UPDATE t SET n = 1 WHERE k = $1", 123456789), position)
	})
}
