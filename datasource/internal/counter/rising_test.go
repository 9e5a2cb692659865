package counter_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/tm"
)

const (
	take  = "UPDATE stock SET n = n - 1 WHERE id = 1 AND n >= 1"
	tally = "UPDATE stock SET m = m + 1 WHERE id = 1"
	sell  = "UPDATE stock SET n = n - 1, m = m + 1 WHERE id = 1 AND n >= 1"
)

// declare reopens the database as a service that declares the given counters, and that gives up on a lock almost at
// once.
func (s *shop) declare(counters string) {
	s.cfg.Counters = counters
	s.cfg.LockWait = time.Millisecond
	s.open(s.client.RM())
}

// conflicts reports whether the statement fails with a lock conflict when a new order runs it.
func (s *shop) conflicts(statement string, args ...any) bool {
	o := s.begin()
	defer o.rollback()
	_, err := s.db.ExecContext(o.ctx, s.bind(statement), args...)
	if err != nil {
		require.ErrorIs(s, err, tm.ErrLockConflict)
	}
	return err != nil
}

func TestTalliesShareTheRowWithDebits(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		s.create("n INT, m INT")
		for _, table := range []string{"merchant", "buyer"} {
			s.outside("CREATE TABLE "+table+" (id INT NOT NULL PRIMARY KEY, balance DECIMAL(9, 2))", "INSERT INTO "+table+" VALUES (1, 0)")
		}
		s.declare("stock.n, stock.m up, merchant.balance UP, buyer.balance")
		const earn, pay = "UPDATE merchant SET balance = balance + 5 WHERE id = 1", "UPDATE buyer SET balance = balance - 5 WHERE id = 1"
		for i, o := range []order{
			s.begin().exec(sell).exec(earn).exec(pay), s.begin().inTx(sell, earn, pay, "INSERT INTO stock (id) VALUES (2)"),
			s.begin().exec(take).exec(tally), s.begin().exec(tally).exec(take), s.begin().inTx(take, tally),
			s.begin().inTx(tally, "DELETE FROM stock WHERE id = 0", take), s.begin().exec("UPDATE stock SET m = m + 0 WHERE id = 1"),
		} {
			if i == 1 {
				o.commit()
			} else {
				o.rollback()
			}
		}
		require.Equal(s, []string{"9", "11"}, []string{s.stock("n"), s.stock("m")})
		require.Equal(s, "1", s.value("SELECT COUNT(*) FROM merchant m, buyer b WHERE m.balance = 5 AND b.balance = -5"))

		const quota = "UPDATE stock SET m = m + ? WHERE id = 1 AND m + ? <= 15"
		a := s.begin().exec(quota, 2, 2)
		b := s.begin().exec(quota, 1, 1)
		require.True(s, s.conflicts(quota, 2, 2), "its answer depends on the pending increments")
		require.Equal(s, "14", s.stock("m"), "pending increments count")
		a.rollback()
		b.commit()
		require.Equal(s, "12", s.stock("m"))
	})
}

func TestOppositeChangesNeverShare(t *testing.T) {
	const spend = "UPDATE stock SET m = m - 1 WHERE id = 1"
	s := newShop(t, "sqlite", sqliteFile(t))
	pending := s.begin().exec(spend)
	s.declare("stock.n, stock.m up")
	assert.True(t, s.conflicts(tally))
	pending.rollback()

	pending = s.begin().exec(tally)
	for _, statement := range []string{
		spend, "UPDATE stock SET m = m + -1", "UPDATE stock SET n = n + 1, m = m + 1", "SELECT m FROM stock WHERE id = 1 FOR UPDATE",
		take + " AND m >= 11", tally + " AND m = 11", tally + " AND m > n",
	} {
		assert.True(t, s.conflicts(statement), statement)
	}
	s.declare("STOCK.M up, stock.m up")
	assert.False(t, s.conflicts(tally))
	for _, counters := range []string{"stock.m", "stock.n up, stock.m", ""} {
		s.declare(counters)
		assert.True(t, s.conflicts(spend), counters)
	}
	s.outside("UPDATE stock SET m = m + 100")
	pending.rollback() // the service that runs the rollback declares no counters
	assert.Equal(t, "110", s.stock("m"))

	for _, s.cfg.Counters = range []string{"stock.m down", "up", "stock.m up up", "stock.m, stock.M up"} {
		_, err := datasource.Open(t.Context(), s.client.RM(), s.cfg)
		assert.ErrorContains(t, err, "Config.Counters", s.cfg.Counters)
	}
}

func TestWhichChecksLetTalliesShare(t *testing.T) {
	s := newShop(t, "sqlite", sqliteFile(t))
	s.declare("stock.n, stock.m up")
	for check, shares := range map[string]bool{
		"m BETWEEN 0 AND 99": true, "m <= n + 5": true, "n + m <= 20": false, "n + m >= 20": false, "m <> 5": false,
	} {
		s.create("n INT, m INT, CHECK (" + check + ")")
		o := s.begin().exec(sell)
		assert.Equal(t, !shares, s.conflicts(sell), check)
		o.rollback()
	}
}

// The undo of an increment subtracts its amount. If a writer outside of any global transaction has lowered the counter
// so far that the subtraction is impossible, the undo must leave the row unchanged.
func TestAnUndoThatCannotSubtractChangesNothing(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		columns := "n INT CHECK (n >= 0), m BIGINT, small SMALLINT"
		lowest := map[string]string{"n": "0", "m": "-9223372036854775808"}
		switch s.cfg.Dialect {
		case datasource.MySQL:
			columns, lowest["small"] = columns+" UNSIGNED", "0"
			cfg, err := mysql.ParseDSN(s.cfg.DSN)
			require.NoError(s, err)
			cfg.Params = map[string]string{"sql_mode": "''"} // without strict mode, MySQL clips values that are out of range
			s.cfg.DSN = cfg.FormatDSN()
		case datasource.PostgreSQL:
			lowest["small"] = "-32768"
		}
		s.create(columns)
		s.declare("stock.n up, stock.m up, stock.small up")
		s.outside("UPDATE stock SET small = 0")
		for column, value := range lowest {
			o := s.begin().exec(fmt.Sprintf("UPDATE stock SET %s = %[1]s + 1 WHERE id = 1", column))
			s.outside("UPDATE stock SET " + column + " = " + value)
			_ = o.tx.Rollback(s.Context())
			var status protocol.GlobalStatus
			require.Eventually(s, func() bool {
				status, _ = s.client.TM().Status(s.Context(), o.tx.XID())
				return status != protocol.StatusRollbacking
			}, time.Minute, 10*time.Millisecond)
			require.Contains(s, []string{"RollbackRetrying", "RollbackFailed"}, status.String(), column)
			require.Equal(s, value, s.stock(column))
		}
	})
}

func TestAThresholdUpdateWaitsOnlyIfItMatches(t *testing.T) {
	const mark = "UPDATE stock SET note = 'out' WHERE id = 1 AND "
	onEachDatabase(t, func(s *shop) {
		s.cfg.Counters = "stock.n, stock.m up"
		s.cfg.LockWait = time.Hour
		s.open(s.client.RM())
		for _, o := range []order{
			s.begin().exec(sell), s.begin().inTx(sell, mark+"n = 0"), s.begin().exec(sell).inTx(mark + "n <= 0"),
			s.begin().inTx("SELECT 1", mark+"m >= 20", sell), s.begin().exec(sell).exec(mark + "n < 1"),
		} {
			o.commit()
		}
		require.Equal(s, []string{"5", ""}, []string{s.stock("n"), s.stock("note")})

		s.declare(s.cfg.Counters)
		pending := s.begin().exec(debit, 4, 4)
		last := s.begin()
		require.ErrorIs(s, last.tryTx(sell, mark+"n = 0"), tm.ErrLockConflict)
		last.rollback()
		s.begin().inTx(sell).rollback() // debits can still share the row
		pending.commit()
		last = s.begin().inTx(sell, mark+"n = 0")
		require.Equal(s, "out", s.stock("note"))
		require.True(s, s.conflicts(tally))
		last.rollback()
		require.Equal(s, []string{"1", ""}, []string{s.stock("n"), s.stock("note")})
	})
}

func TestWhichUpdatesHaveThresholds(t *testing.T) {
	table := &schema.Table{Counters: []string{"n", "m"}, Rising: []string{"m"}}
	for where, want := range map[string]bool{
		"n = 0": true, "n < 5 AND note IS NULL": true, "m >= cap": true, "m > n": true,
		"id = 1": false, "n = 5": false, "n > 0": false, "m = 0": false, "m < 5": false, "n BETWEEN 1 AND 5": false,
		"n = 0 AND m <> 3": false, "n = 0 OR n = 7": false, "n + m < 5": false,
	} {
		st, err := sqlparse.Parse(schema.SQLite, "UPDATE stock SET note = 'x' WHERE "+where)
		require.NoError(t, err)
		assert.Equal(t, want, counter.Threshold(table, st, func(v sqlparse.Value) string { return fmt.Sprint(v.Literal) }), where)
	}
}
