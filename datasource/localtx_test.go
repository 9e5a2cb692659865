package datasource_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/tm"
)

// database/sql rolls a local transaction back in the background when its context ends, so that rollback overlaps with
// the global commit.
func TestAnOptionalPartWhoseContextEnds(t *testing.T) {
	for mode, cfg := range map[string]datasource.Config{"AT": {}, "XA": {Mode: datasource.XA}, "AlsoXA": {AlsoXA: true}} {
		t.Run(mode, func(t *testing.T) {
			onPools(t, cfg, byOpen, func(s *shop) {
				order := func(joins, late bool) error {
					return s.tm.Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
						s.exec(ctx, takeHot)
						if cfg.AlsoXA {
							ctx = datasource.WithXA(ctx)
						}
						part, giveUp := context.WithCancel(map[bool]context.Context{false: ctx, true: s.Context()}[joins])
						tm.AddHook(ctx, tm.Hook{BeforeCommit: func(context.Context, tm.Info) { giveUp() }})
						tx, err := s.db.BeginTx(part, nil)
						require.NoError(s, err)
						_, err = tx.ExecContext(ctx, takeCold)
						if !late {
							giveUp()
						}
						return err
					})
				}
				assert.NoError(s, order(false, false))
				assert.NoError(s, order(true, false))
				assert.Equal(s, 198, s.number("SELECT SUM(n) FROM stock"))
				assert.ErrorIs(s, order(false, true), tm.ErrRollbackOnly, "the function could not know of the rollback")
			})
		})
	}
}

// insertBeside inserts the missing row 3 in a global transaction, while another global transaction has run the statements
// in a local transaction that is still open. It returns the result of the insert.
func (s *shop) insertBeside(statements ...string) error {
	ctx, end := s.begin()
	tx, err := s.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	require.NoError(s, err)
	for _, statement := range statements {
		_, err = tx.Exec(statement)
		require.NoError(s, err)
	}
	inserted := s.tm.Run(s.Context(), tm.Options{}, s.autocommit("INSERT INTO stock VALUES (3, 1)"))
	require.NoError(s, tx.Commit())
	end(false)
	s.execLocally("DELETE FROM stock WHERE id = 3")
	return inserted
}

func TestRowsThatAreNotLockedAreNotReserved(t *testing.T) {
	onPools(t, datasource.Config{LockWait: time.Second}, byOpen, func(s *shop) {
		assert.NoError(s, s.insertBeside("UPDATE stock SET n = 0 WHERE id IN (1, 3)"))
		assert.NoError(s, s.insertBeside(takeHot, "DELETE FROM stock WHERE id = 4", "UPDATE stock SET n = 0 WHERE id = 3"))
		if s.driver == "pgx" {
			assert.NoError(s, s.insertBeside(takeHot, "SAVEPOINT a", "INSERT INTO stock VALUES (3, 0) ON CONFLICT (id) DO UPDATE SET n = 0", "ROLLBACK TO a"))
		}
	})
}

// A locking read takes the global lock of each key that it names, so a row that it has not found stays missing.
func TestALockingReadOfAMissingRow(t *testing.T) {
	for name, c := range map[string]struct {
		cfg  datasource.Config
		want error
	}{
		"by default":             {datasource.Config{LockWait: 50 * time.Millisecond}, tm.ErrLockConflict},
		"without CommittedReads": {datasource.Config{LockWait: time.Second, Without: client.CommittedReads}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			onPools(t, c.cfg, byOpen, func(s *shop) {
				assert.ErrorIs(s, s.insertBeside("SELECT n FROM stock WHERE id = 3 FOR UPDATE", takeHot), c.want)
				assert.ErrorIs(s, s.insertBeside(takeHot, "SELECT n FROM stock WHERE id = 3 FOR UPDATE"), c.want)
				assert.ErrorIs(s, s.insertBeside("SELECT n FROM stock WHERE id IN (1, 3) FOR UPDATE"), c.want)
			})
		})
	}
}

func TestADeadlockInTheDatabaseIsALockConflict(t *testing.T) {
	dsn := testenv.MariaDB(t)
	admin := withStock(t, "mysql", dsn, "CREATE TRIGGER victim BEFORE UPDATE ON stock FOR EACH ROW SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213")
	s := admin.service(datasource.Config{DSN: dsn, TrustedTriggers: "victim", LockWait: time.Millisecond})
	ctx, end := s.begin()
	err := s.autocommit(takeHot)(ctx)
	assert.ErrorIs(t, err, tm.ErrLockConflict)
	assert.ErrorAs(t, err, new(*mysql.MySQLError))
	end(false)
}
