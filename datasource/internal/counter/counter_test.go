package counter_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

const (
	debit   = "UPDATE stock SET n = n - ? WHERE id = 1 AND n >= ?"
	stamped = "UPDATE stock SET n = n - 1, updated_at = '2030-01-01 00:00:00' WHERE id = 1"
)

func TestDebitsShareTheRow(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		// The debit of 2 finds too little stock. It waits for the pending debits, and fails when LockWait has passed.
		s.cfg.LockWait = time.Millisecond
		s.open(s.client.RM())
		a := s.begin().exec(debit, 4, 4)
		b := s.begin().inTx(stamped, stamped)
		c := s.begin().exec(debit, 3, 3)
		require.True(s, a.debited())
		require.True(s, s.conflicts(debit, 2, 2))
		require.Equal(s, "1", s.stock("n"), "pending debits count")
		a.rollback()
		c.commit()
		b.rollback()
		require.Equal(s, "7", s.stock("n"))
		require.Contains(s, s.stock("updated_at"), "2030")

		s.outside("INSERT INTO stock (id, n, m) VALUES (2, 5, 5)")
		const all = "UPDATE stock SET m = m - 2, n = COALESCE(n, 0) + -1 WHERE note IS NULL"
		a, b = s.begin().exec(all), s.begin().inTx(all, "INSERT INTO stock (id) VALUES (3)")
		a.rollback()
		b.rollback()
		require.Equal(s, "2", s.value("SELECT COUNT(*) FROM stock WHERE n + m = 17 OR n + m = 10 OR id = 3"))
	})
}

func TestDebitsAndOtherAccessExcludeEachOther(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		s.cfg.LockWait = time.Millisecond
		s.open(s.client.RM())
		refused := func(o order, statement string) {
			_, err := s.db.ExecContext(o.ctx, statement)
			require.ErrorIs(s, err, tm.ErrLockConflict, statement)
			o.rollback()
		}
		const credit = "UPDATE stock SET n = n + 5 WHERE id = 1"
		pending := s.begin().exec(stamped)
		for _, statement := range []string{
			credit, "SELECT n FROM stock WHERE id = 1 FOR UPDATE", "DELETE FROM stock",
			"UPDATE stock SET n = n - -1 WHERE id = 1", "UPDATE stock SET n = n - 1, note = NULL WHERE id = 1",
			"UPDATE stock SET n = n - 1 WHERE id = 1 AND n = 9", "UPDATE stock SET n = n - 1, m = 0 WHERE id = 1",
		} {
			refused(s.begin(), statement)
		}
		refused(s.begin().exec(stamped), credit)
		_, err := s.db.ExecContext(datasource.WithGlobalLocks(datasource.AllowLocal(s.Context())), credit)
		require.ErrorIs(s, err, tm.ErrLockConflict)
		pending.exec(credit)
		refused(s.begin(), stamped)
		pending.rollback()

		pending = s.begin().inTx(stamped, credit)
		refused(s.begin(), stamped)
		pending.rollback()
		require.Equal(s, "10", s.stock("n"))
	})
}

// mayDebit reports whether another order can debit row 1 without a lock conflict.
func (s *shop) mayDebit() bool { return !s.conflicts(stamped) }

// keepsRestocks checks that the rollback of a debit keeps the stock that a plain connection has added in the meantime.
func (s *shop) keepsRestocks() {
	for _, amount := range []int{1, 50} {
		s.outside("UPDATE stock SET n = 10")
		o := s.begin().inTx("UPDATE stock SET n = n - 1 WHERE id = 1")
		s.outside(fmt.Sprint("UPDATE stock SET n = n + ", amount))
		o.rollback()
		require.Equal(s, fmt.Sprint(10+amount), s.stock("n"))
	}
}

func TestALockingReadEndsTheSharingOfItsRow(t *testing.T) {
	const read, other = "SELECT n FROM stock WHERE id = 1 FOR UPDATE", "SELECT n FROM stock WHERE id = 2 FOR UPDATE"
	onEachDatabase(t, func(s *shop) {
		s.cfg.LockWait = time.Millisecond
		s.open(s.client.RM())
		s.outside("INSERT INTO stock (id, n) VALUES (2, 5)")
		check := func(o order, shares bool) {
			s.Helper()
			assert.Equal(s, shares, s.mayDebit())
			o.rollback()
			require.Equal(s, "15", s.value("SELECT SUM(n) FROM stock"))
		}
		check(s.begin().inTx(read, stamped), false)
		check(s.begin().inTx(stamped, read), false)
		check(s.begin().exec(stamped).exec(read), false)
		check(s.begin().exec(stamped).inTx(read, "UPDATE stock SET n = 0 WHERE id = 2"), false)
		check(s.begin().inTx(other, stamped), true)
		check(s.begin().exec("UPDATE stock SET n = n - 1 WHERE id = 2").inTx(read), false) // the read keeps its global lock
	})
}

// A program may lock several rows, one after another. Its first plain read must see the changes of the transactions
// that it has waited for, so a locking read must not start the snapshot.
func TestALockingReadOfACounterStartsNoSnapshot(t *testing.T) {
	s := newShop(t, "mysql", testenv.MariaDB(t))
	o := s.begin()
	defer o.rollback()
	tx, err := s.db.BeginTx(o.ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	var n int
	require.NoError(t, tx.QueryRowContext(o.ctx, "SELECT n FROM stock WHERE id = 1 FOR UPDATE").Scan(&n))
	s.outside("INSERT INTO stock (id, n) VALUES (2, 5)")
	require.NoError(t, tx.QueryRowContext(o.ctx, "SELECT SUM(n) FROM stock").Scan(&n))
	require.Equal(t, 15, n)
}

func TestOneTransactionDebitsAndWrites(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		const write = "UPDATE stock SET n = n * 2, note = 'x' WHERE id = 1"
		s.begin().exec(write).exec(stamped).exec(write).exec(stamped).rollback()
		s.begin().inTx(write, stamped, write, stamped).rollback()
		s.begin().exec("DELETE FROM stock").exec("INSERT INTO stock (id, n, updated_at) VALUES (1, 3, '2001-01-01')").exec(stamped).rollback()
		require.Empty(s, s.stock("updated_at"))
		s.begin().exec("INSERT INTO stock (id) VALUES (2)").exec(stamped).exec("DELETE FROM stock").rollback()
		require.Contains(s, s.stock("updated_at"), "2030")
		require.Equal(s, "10", s.stock("n"))
	})
}

func TestTheUndoAddsWhatTheDatabaseSubtracted(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		const rounded = "UPDATE stock SET n = n - 1.5, m = m - 0.015 WHERE id = 1"
		s.outside("UPDATE stock SET m = 12345678901234567890123.45")
		was := s.stock("m")
		first := s.begin().exec(rounded)
		require.Equal(s, s.cfg.Dialect != datasource.SQLite, first.debited(), "SQLite stores floats")
		if first.debited() {
			second := s.begin().exec(rounded)
			first.rollback()
			first = second
		}
		first.rollback()
		require.Equal(s, []string{"10", was}, []string{s.stock("n"), s.stock("m")})
	})
}

func TestWhichTablesShare(t *testing.T) {
	type table struct {
		shares  bool
		columns string
		then    []string
	}
	common := []table{
		{true, "n BIGINT CHECK (n BETWEEN 0 AND 99), m NUMERIC(9, 2) CHECK (m >= -0.5), cap INT UNIQUE, CHECK (n <= cap)", nil},
		{false, "n INT CHECK (n <> 5), m INT", nil},
		{false, "n INT, m INT, CHECK (n <= m)", nil},
		{false, "n INT UNIQUE, m INT", nil},
		{false, "n DOUBLE PRECISION, m INT", nil},
		{false, "n INT, m INT, g INT GENERATED ALWAYS AS (n * 2) STORED", nil},
		{false, "n INT, m INT, FOREIGN KEY (n) REFERENCES sizes (id)", nil},
	}
	const plain, partial = "n INT, m INT, note INT", "CREATE UNIQUE INDEX u ON stock (note) WHERE n > 9"
	own := map[datasource.Dialect][]table{
		datasource.MySQL: {
			{true, "n BIGINT UNSIGNED, m INT, at TIMESTAMP(6) NULL ON UPDATE NOW(6)", nil},
			{true, "n INT, m INT, at DATETIME(6)", []string{"CREATE TRIGGER r BEFORE UPDATE ON stock FOR EACH ROW SET NEW.at = NOW(6)"}},
			{false, plain, []string{"CREATE TRIGGER r BEFORE UPDATE ON stock FOR EACH ROW SET NEW.note = IF(NEW.n < 5, 1, NULL)"}},
		},
		datasource.PostgreSQL: {
			{false, plain, []string{partial}},
			{false, plain, []string{"CREATE DOMAIN d AS INT CHECK (VALUE <> 5)", "ALTER TABLE stock ALTER n TYPE d"}},
			{true, plain, []string{"CREATE DOMAIN e AS INT CHECK (VALUE >= 0)", "ALTER TABLE stock ALTER n TYPE e"}},
		},
		datasource.SQLite: {{false, plain, []string{partial}}},
	}
	onEachDatabase(t, func(s *shop) {
		s.outside("CREATE TABLE sizes (id INT PRIMARY KEY)", "INSERT INTO sizes VALUES (9), (10)")
		for _, c := range slices.Concat(common, own[s.cfg.Dialect]) {
			s.create(c.columns)
			s.outside(c.then...)
			o := s.begin().exec("UPDATE stock SET n = n - 1 WHERE id = 1")
			assert.Equal(s, c.shares, o.debited(), "%v", c)
			o.rollback()
			require.Equal(s, "1", s.value("SELECT COUNT(*) FROM stock WHERE n = 10"))
		}
	})
}

func TestAnUndoThatCannotAddStopsForAnOperator(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		changes := []string{"DELETE FROM stock", "UPDATE stock SET n = NULL"}
		if s.cfg.Dialect == datasource.PostgreSQL {
			changes = append(changes, "ALTER TABLE stock ALTER n TYPE BIGINT USING n * 100")
		}
		for _, change := range changes {
			s.create(columns)
			o := s.begin().exec(stamped)
			s.outside(change)
			_ = o.tx.Rollback(s.Context())
			status, _ := s.client.TM().Wait(s.Context(), o.tx.XID())
			require.Equal(s, "RollbackFailed", status.String(), change)
		}
	})
}

func TestWithoutSharedLocksTheUndoStillAdds(t *testing.T) {
	s := newShop(t, "sqlite", sqliteFile(t))
	s.open(struct{ rm.Coordinator }{s.client.RM()})
	s.keepsRestocks()

	s.cfg.Counters = "stock.n account.balance"
	_, err := datasource.Open(t.Context(), s.client.RM(), s.cfg)
	require.ErrorContains(t, err, "Config.Counters")
}

// Concurrent debits and credits of one row commit and roll back. If a debit could spend a pending credit, the rollback
// of that credit would violate the CHECK constraint.
func TestAFlashSale(t *testing.T) {
	declined := errors.New("declined")
	onEachDatabase(t, func(s *shop) {
		s.create("n INT CHECK (n >= 0), m INT")
		var sold atomic.Int64
		var callers sync.WaitGroup
		for caller := range 8 {
			callers.Go(func() {
				for i := range 12 {
					amount, rows := int64(1), int64(0)
					if caller == 0 {
						amount = -5
					}
					err := s.client.TM().Run(s.Context(), tm.Options{Timeout: 5 * time.Minute}, func(ctx context.Context) error {
						result, err := s.db.ExecContext(ctx, s.bind(debit), amount, amount)
						if err != nil {
							return err
						}
						rows, err = result.RowsAffected()
						if (caller+i)%3 == 0 {
							return declined
						}
						return err
					})
					if !errors.Is(err, declined) && assert.NoError(s, err) {
						sold.Add(amount * rows)
					}
				}
			})
		}
		callers.Wait()
		s.begin().exec("SELECT n FROM stock WHERE id = 1 FOR UPDATE").commit() // waits for the last rollback
		require.Equal(s, fmt.Sprint(10-sold.Load()), s.stock("n"))
	})
}

// The second order has debited the counter, and waits for an account row that the first order holds. The first order's
// rollback needs the counter's row, which the second order has locked in the database.
func TestADebitThatWaitsForARollbackEndsTheSharing(t *testing.T) {
	s := newShop(t, "mysql", testenv.MariaDB(t))
	s.outside("CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 0)")
	const pay = "UPDATE account SET n = n + 1 WHERE id = 1"
	first := s.begin().inTx(stamped, pay)
	second := s.begin()
	tx, err := s.db.BeginTx(second.ctx, nil)
	require.NoError(t, err)
	_, err = tx.Exec(stamped)
	require.NoError(t, err)
	failed := make(chan error)
	go func() {
		_, err := tx.Exec(pay)
		failed <- errors.Join(err, tx.Commit())
	}()
	first.rollback()
	require.ErrorIs(t, <-failed, tm.ErrLockConflict)
	second.rollback()

	assert.Equal(t, "10", s.stock("n"))
	s.keepsRestocks()

	third := s.begin().inTx(stamped, pay)
	s.cfg.LockWait = time.Millisecond
	s.open(s.client.RM())
	assert.False(t, s.mayDebit())
	third.rollback()
}

// A rollback that waits for a counter's row must not lock a table that its branch changed later. A migration of that
// table would wait for the rollback, and the writer that holds the counter's row may be waiting behind the migration.
func TestAMigrationWhileARollbackWaitsForACounter(t *testing.T) {
	s := newShop(t, "pgx", testenv.PostgreSQL(t))
	s.outside("CREATE TABLE journal (id INT PRIMARY KEY)")
	o := s.begin().inTx(stamped, "INSERT INTO journal VALUES (1)")
	writer, err := s.plain.Begin()
	require.NoError(t, err)
	var pid string
	require.NoError(t, writer.QueryRow("SELECT pg_backend_pid() FROM stock FOR UPDATE").Scan(&pid))
	migrated := make(chan error)
	go func() {
		assert.Eventually(t, func() bool {
			return s.value("SELECT COUNT(*) FROM pg_stat_activity WHERE "+pid+" = ANY (pg_blocking_pids(pid))") != "0"
		}, time.Minute, 10*time.Millisecond)
		_, err := writer.Exec("LOCK journal NOWAIT; ALTER TABLE journal ADD note TEXT")
		migrated <- errors.Join(err, writer.Commit())
	}()
	o.rollback()
	require.NoError(t, <-migrated)
	assert.Equal(t, "10", s.stock("n"))
}

func TestWideningACounterOnMySQL(t *testing.T) {
	s := newShop(t, "mysql", testenv.MariaDB(t))
	first := s.begin().exec(stamped)
	second := s.begin().exec(stamped)
	s.outside("ALTER TABLE stock MODIFY n BIGINT")
	first.rollback()
	second.commit()
	assert.Equal(t, "9", s.stock("n"))
}

func TestOpenWarnsOfCountersThatCannotShare(t *testing.T) {
	s := newShop(t, "sqlite", sqliteFile(t))
	var log bytes.Buffer
	s.cfg.Counters, s.cfg.Log = "stock.nn, stok.n", slog.New(slog.NewTextHandler(&log, nil))
	s.open(s.client.RM())
	assert.Regexp(t, "(?s)no column nn.*no such table", log.String())
}
