package isolation

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

const (
	lowerUUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
	upperUUID = "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"
)

// literal is a key that is written into the statement instead of being passed as an argument.
type literal string

// insertOnly is a key that identifies its row in an INSERT but not in a WHERE clause, for example because the column
// rounds it.
type insertOnly struct{ key any }

var (
	secondOfJanuary = time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	uuidBytes       = [16]byte{0xa0, 0xee, 0xbc, 0x99, 0x9c, 0x0b, 0x4e, 0xf8, 0xbb, 0x6d, 0x6b, 0xb9, 0xbd, 0x38, 0x0a, 0x11}
)

// keySpellings lists, for each column type, a stored key and other ways to write it.
var keySpellings = []struct {
	databases, columnType string
	stored                literal
	others                []any
}{
	{"PostgreSQL MariaDB", "UUID", "'" + lowerUUID + "'", []any{upperUUID, literal("'a0eebc999c0b4ef8bb6d6bb9bd380a11'")}},
	{"PostgreSQL MariaDB MySQL", "DECIMAL(10,2)", "1.50", []any{1.5, literal("1.5"), "+01.500", "15e-1", literal("'1.5'"), insertOnly{"1.499"}}},
	{"PostgreSQL MariaDB MySQL", "DATE", "'2026-01-02'", []any{"2026-1-2", literal("'20260102'"), secondOfJanuary}},
	{"PostgreSQL MariaDB MySQL", "TIME", "'03:04:00'", []any{"3:4:0"}},
	{"PostgreSQL MariaDB MySQL", "TIMESTAMP(3)", "'2026-01-02 00:00:00'", []any{"2026-01-02", "2026-01-02 0:00:00", secondOfJanuary}},
	{"PostgreSQL MariaDB", "CHAR(4)", "'ab'", []any{"ab "}},
	{"MySQL", "CHAR(4)", "'ab'", []any{insertOnly{"ab "}}},
	{"PostgreSQL MariaDB MySQL", "VARCHAR(2)", "'ab'", []any{insertOnly{"ab  "}}},
	{"PostgreSQL MariaDB MySQL SQLite", "INT", "7", []any{"007", " 7", 7.0}},
	{"PostgreSQL MariaDB MySQL SQLite", "DOUBLE PRECISION", "2", []any{2, "2.00"}},
	{"PostgreSQL MariaDB MySQL SQLite", "BOOLEAN", "TRUE", []any{true, "1", literal("TRUE")}},

	{"PostgreSQL", "UUID", "'" + lowerUUID + "'", []any{"{" + lowerUUID + "}", uuidBytes, uuidBytes[:]}},
	{"PostgreSQL", "NUMERIC", "100.0", []any{100, "1e2", " 100"}},
	{"PostgreSQL", "BOOLEAN", "TRUE", []any{"yes"}},
	{"PostgreSQL", "CHAR(4)", "'7'", []any{insertOnly{literal("7")}}},
	{"PostgreSQL", "TEXT", "'March'", []any{time.March, []byte("March")}},
	{"PostgreSQL", "TIMESTAMPTZ", "'2026-01-02 00:00:00Z'", []any{"2026-01-02 02:00+02", secondOfJanuary}},
	{"PostgreSQL", "INTERVAL", "'1 hour'", []any{"60 min", time.Hour}},
	{"PostgreSQL", "INET", "'2001:db8::1'", []any{"2001:DB8:0::1/128", net.ParseIP("2001:db8::1")}},
	{"PostgreSQL", "BYTEA", "'ab'", []any{[]byte("ab"), literal("'ab'")}},

	{"MariaDB", "INET6", "'2001:db8::1'", []any{"2001:DB8:0::1"}},
	{"MariaDB MySQL", "BIGINT UNSIGNED", "1", []any{true, "1.0", "1e0", insertOnly{1.2}}},
	{"MariaDB MySQL", "DATETIME", "'2026-01-02 03:04:05'", []any{"2026-01-02T03:04:05", 20260102030405, insertOnly{"2026-01-02 03:04:05.1"}}},
	{"MariaDB MySQL", "YEAR", "2026", []any{literal("26"), insertOnly{26}, insertOnly{"26"}, "2026"}},
	{"MariaDB MySQL", "ENUM('Red', 'Green')", "'Green'", []any{"GREEN", 2, literal("2"), insertOnly{"2"}}},
	{"MariaDB MySQL", "SET('a', 'b')", "'a,b'", []any{literal("3"), insertOnly{"b,a"}}},
	{"MariaDB MySQL", "BINARY(4)", "'ab'", []any{"ab\x00\x00", insertOnly{[]byte("ab")}}},
	{"MariaDB MySQL", "BIT(16)", "'ab'", []any{0x6162}},
	{"MariaDB MySQL SQLite", "VARCHAR(9)", "'1'", []any{1, true}},

	{"SQLite", "DECIMAL(10,2)", "1.5", []any{"1.50"}},
	{"SQLite", "INTEGER", "100", []any{"1e2", literal("'100'")}},
	{"SQLite", "DATE", "'2026-01-02'", []any{"2026-01-02"}},
}

// execFunc runs a statement through one of the two APIs, and returns the number of affected rows.
type execFunc func(ctx context.Context, statement string, args ...any) (int64, error)

func (r *rivals) execSQL(ctx context.Context, statement string, args ...any) (int64, error) {
	if r.driver != "pgx" {
		statement = strings.ReplaceAll(statement, "$1", "?")
	}
	result, err := r.db.ExecContext(ctx, statement, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func TestAKeyInAnotherSpellingWaits(t *testing.T) {
	withRivals(t, datasource.Config{LockWait: patience}, func(r *rivals) { r.claimInEachSpelling(r.execSQL) })
	t.Run("native pgx", func(t *testing.T) {
		t.Parallel()
		r := openRivals(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t), datasource.Config{})
		require.NoError(t, r.db.Close())
		pool, err := qiaopgx.Open(t.Context(), r.pollWatcher, datasource.Config{DSN: r.dsn, LockWait: patience})
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		r.claimInEachSpelling(func(ctx context.Context, statement string, args ...any) (int64, error) {
			tag, err := pool.Exec(ctx, statement, args...)
			return tag.RowsAffected(), err
		})
	})
}

// claimInEachSpelling checks that an INSERT waits for an undecided insert of its unique value, and that a DELETE waits for
// an undecided delete of its primary key.
func (r *rivals) claimInEachSpelling(exec execFunc) {
	for i, c := range keySpellings {
		if !strings.Contains(c.databases, r.name) {
			continue
		}
		r.mustExec(exec, fmt.Sprintf("CREATE TABLE u%d (id INT PRIMARY KEY, k %s UNIQUE)", i, c.columnType))
		r.mustExec(exec, fmt.Sprintf("CREATE TABLE p%d (k %s PRIMARY KEY)", i, c.columnType))
		r.mustExec(exec, fmt.Sprintf("INSERT INTO p%d VALUES (%s)", i, c.stored))
		for _, key := range c.others {
			wrapped, isInsertOnly := key.(insertOnly)
			if isInsertOnly {
				key = wrapped.key
			}
			place := literal("$1")
			args := []any{key}
			if text, ok := key.(literal); ok {
				place = text
				args = nil
			}
			r.Run(fmt.Sprintf("%s %T %[2]v", c.columnType, key), func(t *testing.T) {
				const insert, remove = "INSERT INTO u%d VALUES (%d, %s)", "DELETE FROM p%d WHERE k = %s"
				r.claimAfterRollback(t, exec, fmt.Sprintf(insert, i, 1, c.stored), fmt.Sprintf(insert, i, 2, place), args...)
				if !isInsertOnly {
					r.claimAfterRollback(t, exec, fmt.Sprintf("DELETE FROM p%d", i), fmt.Sprintf(remove, i, place), args...)
				}
			})
		}
	}
}

func (r *rivals) mustExec(exec execFunc, statement string) {
	_, err := exec(datasource.AllowLocal(r.Context()), statement)
	require.NoError(r, err, statement)
}

// claimAfterRollback runs the statement hold in one transaction, and the statement claim in a second. It rolls the
// first transaction back as soon as the second waits, and expects claim to affect one row.
func (r *rivals) claimAfterRollback(t *testing.T, exec execFunc, hold, claim string, args ...any) {
	holder, claimant := r.begin(), r.begin()
	defer func() {
		for _, v := range []rival{holder, claimant} {
			_ = v.Rollback(t.Context()) // the holder has usually ended already
			_, err := r.manager.Wait(t.Context(), v.XID())
			require.NoError(t, err)
		}
	}()
	_, err := exec(holder.ctx, hold)
	require.NoError(t, err)
	var affected int64
	done := make(chan struct{})
	go func() {
		defer close(done)
		affected, err = exec(claimant.ctx, claim, args...)
	}()
	select {
	case <-r.polls:
		require.NoError(t, holder.Rollback(t.Context()))
		<-done
	case <-done:
	}
	require.NoError(t, err, claim)
	require.EqualValues(t, 1, affected, claim)
}

func TestAnImpossibleKeyDoesNotHideTheOthers(t *testing.T) {
	withRivals(t, datasource.Config{LockWait: patience}, func(r *rivals) {
		r.mustExec(r.execSQL, "CREATE TABLE rate (k DECIMAL(4,2) PRIMARY KEY)")
		r.mustExec(r.execSQL, "INSERT INTO rate VALUES (1.5)")
		r.claimAfterRollback(r.T, r.execSQL, "DELETE FROM rate", "DELETE FROM rate WHERE k IN ('1e9', '15e-1')")
	})
}

func TestAKeyThatCannotBeConvertedKeepsTheStatementsResult(t *testing.T) {
	withRivals(t, datasource.Config{}, func(r *rivals) {
		r.mustExec(r.execSQL, "CREATE TABLE visit (id INT PRIMARY KEY, day DATE UNIQUE, fee DECIMAL(4,2) UNIQUE, code VARCHAR(2) UNIQUE)")
		conditions := []string{"id = 99999999999", "id = 'x'", "day = '2026-13-45'", "day = ''", "fee = 1000", "fee = '1e9'", "code = 'too long'"}
		for _, condition := range conditions {
			statement := "DELETE FROM visit WHERE " + condition
			_, want := r.plain.Exec(statement)
			v := r.begin()
			_, err := r.db.ExecContext(v.ctx, statement)
			require.Equal(r, want == nil, err == nil, "%s: %v instead of %v", condition, err, want)
			if want != nil {
				continue
			}
			tx, err := r.db.BeginTx(v.ctx, nil)
			require.NoError(r, err)
			for range 2 {
				_, err = tx.ExecContext(v.ctx, statement)
				require.NoError(r, err, condition)
			}
			require.NoError(r, tx.Commit(), condition)
		}
	})
}

// An INSERT would round or truncate these keys, but in a WHERE clause they match no row.
func TestAKeyThatMatchesNoRowDoesNotWaitForItsNeighbour(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		cases := [][3]string{{"VARCHAR(6)", "'SAVE10'", "'SAVE100'"}, {"CHAR(2)", "'US'", "'USA'"}, {"DECIMAL(10,2)", "1.5", "'1.499'"}, {"INT", "2", "1.5"}}
		if b.driver == "mysql" {
			cases = append(cases, [3]string{"DATE", "'2026-01-02'", "'2026-01-02 10:00:00'"}, [3]string{"BINARY(3)", "'a'", "'a'"},
				[3]string{"DATETIME", "'2026-01-02'", "'2026-01-02 00:00:00.1'"})
		}
		b.use(t, datasource.Config{LockWait: 1})
		for i, c := range cases {
			run(t.Context(), t, b.plain, fmt.Sprintf("CREATE TABLE t%d (k %s PRIMARY KEY, n INT)", i, c[0]))
			run(t.Context(), t, b.plain, fmt.Sprintf("INSERT INTO t%d VALUES (%s, 0)", i, c[1]))
			holder := b.hold(t, fmt.Sprintf("UPDATE t%d SET n = 1", i))
			ctx, end := b.begin(t)
			assert.Empty(t, resultOf(b.db.QueryContext(ctx, fmt.Sprintf("SELECT n FROM t%d WHERE k = %s", i, c[2]))), c)
			assert.NoError(t, autocommit(fmt.Sprintf("UPDATE t%d SET n = 2 WHERE k = %s", i, c[2]))(ctx, b.db), c)
			end()
			require.NoError(t, holder.Rollback(t.Context()))
		}
	})
}

// A transaction that inserts the row locks its key as the table stores it, so the query must lock that spelling.
func TestAMissingRowIsLockedInItsStoredSpelling(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, "CREATE TABLE u (k UUID PRIMARY KEY)")
	const key = "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"
	ctx, end := b.begin(t)
	defer end()
	run(ctx, t, b.db, "SELECT * FROM u WHERE k = '"+key+"'")
	require.Equal(t, "u"+strings.ToLower(key), b.locked(ctx))
}
