package at_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/rm"
)

// exhaustible is a connector whose server can be made to refuse further connections.
type exhaustible struct {
	*faulty
	full atomic.Bool
}

func (c *exhaustible) Connect(ctx context.Context) (driver.Conn, error) {
	if c.full.Load() {
		return nil, &mysql.MySQLError{Number: 1040, Message: "Too many connections"}
	}
	return c.faulty.Connect(ctx)
}

// These upserts cannot be guarded. Their row counts are the same whether or not they conflict with another session's
// new rows.
var unguardedUpserts = []string{
	"REPLACE INTO stock VALUES (1, 1, 'x'), (9, 90, 'new')",
	"INSERT IGNORE INTO stock VALUES (8, 80, 'x'), (9, 1, 'x') ON DUPLICATE KEY UPDATE n = VALUES(n)",
	"INSERT IGNORE INTO stock VALUES (1, 1, 'x'), (8, 80, 'x'), (9, 1, 'x') ON DUPLICATE KEY UPDATE n = VALUES(n)",
}

// upsertAlone runs a statement, and rolls it back globally. If scarce is set, the server refuses further connections
// while the statement runs.
func upsertAlone(e *env, level sql.IsolationLevel, statement string, scarce bool) error {
	ctx, x := e.global()
	defer e.tc.rollback(x)
	tx, err := e.db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	require.NoError(e.t, err)
	defer tx.Rollback()
	server := e.inner.(*exhaustible)
	server.full.Store(scarce)
	defer server.full.Store(false)
	if _, err := tx.Exec(statement); err != nil {
		return err
	}
	return tx.Commit()
}

func exhaustibleServer(c driver.Connector) driver.Connector {
	return &exhaustible{faulty: &faulty{Connector: c}}
}

// CountsFound reports the DSN's clientFoundRows setting, as the connector of at.NewMySQL does.
func (*exhaustible) CountsFound() bool { return false }

func TestAnUpsertProvesItsNewRowsWithoutASecondConnection(t *testing.T) {
	onMySQL(t, settings{wrap: exhaustibleServer}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		due := make(chan struct{}, 1)
		f := e.inner.(*exhaustible).faulty
		f.executing = func(query string) {
			if strings.Contains(query, " stock ") && len(due) > 0 { // AT quotes the name
				<-due
				e.run("INSERT INTO stock VALUES (8, 80, 'new'), (9, 90, 'new')")
			}
		}
		f.preparing = f.executing
		for level, statements := range map[sql.IsolationLevel][]string{
			sql.LevelReadCommitted:   unguardedUpserts,
			sql.LevelReadUncommitted: unguardedUpserts[1:], // the REPLACE would begin with a guarded attempt
		} {
			for _, statement := range statements {
				require.NoError(t, upsertAlone(e, level, statement, true), statement)
				require.Equal(t, before, e.dump(allStock))

				due <- struct{}{}
				err := upsertAlone(e, level, statement, true)
				assert.Equal(t, before+"8|80|new\n9|90|new\n", e.dump(allStock), statement)
				assert.NoError(t, err, statement)
				e.run("DELETE FROM stock WHERE id > 3")
			}
		}
	})
}

// The trigger's updates look like updates of another session's rows, so AT needs a side connection to distinguish them.
func TestAnUpsertWhoseTriggerUpdatesRows(t *testing.T) {
	ddl := append([]string{"CREATE TABLE tally (n INT)", "INSERT INTO tally VALUES (0)"}, stock...)
	onMySQL(t, settings{
		wrap:   exhaustibleServer,
		config: func(c *at.Config) { c.TrustedTriggers = "stock.*" },
	}, append(ddl, "CREATE TRIGGER counted AFTER INSERT ON stock FOR EACH ROW UPDATE tally SET n = n + 1"), func(t *testing.T, e *env) {
		assert.NoError(t, upsertAlone(e, sql.LevelReadCommitted, unguardedUpserts[1], false))
		alone := e.reopen(settings{
			wrap:   func(driver.Connector) driver.Connector { return exhaustibleServer(e.inner.(*exhaustible).Connector) },
			config: func(c *at.Config) { c.TrustedTriggers = "stock.*" },
		})
		err := upsertAlone(alone, sql.LevelReadCommitted, unguardedUpserts[1], true)
		assert.ErrorContains(t, err, "second connection")
		assert.ErrorIs(t, err, at.ErrRowsMoved)
		assert.ErrorIs(t, err, rm.ErrLockConflict, "for which a global transaction is retried")
	})
}
