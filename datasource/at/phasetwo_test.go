package at_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// A rollback never overwrites a row that another writer has changed. It names the row in its error, fails permanently,
// and undoes no part of the branch.
func TestDirtyRowsAreReportedAndLeft(t *testing.T) {
	cases := map[string]struct{ statement, foreign, want, row string }{
		"updated":                 {"UPDATE stock SET n = 11 WHERE id <= 2", "UPDATE stock SET n = 12 WHERE id = 2", "table stock, row id=2, column n: expected 11, found 12", "table stock, row id=2: n before 20, after 11, found 12"},
		"deleted":                 {"UPDATE stock SET n = 11 WHERE id = 2", "DELETE FROM stock WHERE id = 2", "table stock, row id=2: expected a row, found none", `table stock, row id=2: before a row, after a row (id 2, n 11, note "b"), found no row`},
		"another column":          {"UPDATE stock SET n = 11 WHERE id = 2", "UPDATE stock SET note = 'z' WHERE id = 2", `table stock, row id=2, column note: expected "b", found "z"`, `table stock, row id=2: note before "b", after "b", found "z"`},
		"inserted again":          {"DELETE FROM stock WHERE id = 2", "INSERT INTO stock (id, n) VALUES (2, 5)", "table stock, row id=2: expected no row, found one", "table stock, row id=2: before a row, after no row, found a row"},
		"changed after insert":    {"INSERT INTO stock (id, n, note) VALUES (4, 40, 'x')", "UPDATE stock SET note = NULL WHERE id = 4", `table stock, row id=4, column note: expected "x", found NULL`, `table stock, row id=4: note before no row, after "x", found NULL`},
		"one row put back of two": {"UPDATE stock SET n = 11 WHERE id IN (2, 3)", "UPDATE stock SET n = 20 WHERE id = 2", "table stock, row id=2, column n: expected 11, found 20", "table stock, row id=2: n before 20, after 11, found 20"},
	}
	onEachDialect(t, settings{}, stock, func(t *testing.T, e *env) {
		each(t, e, cases, func(t *testing.T, _ string, c struct{ statement, foreign, want, row string }) {
			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.Exec(c.statement)
			require.NoError(t, err)
			_, err = tx.Exec("UPDATE stock SET note = 'later' WHERE id = 1")
			require.NoError(t, err)
			require.NoError(t, tx.Commit())
			e.run(c.foreign)
			before := e.dump(allStock)

			for range 2 {
				status, err := e.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
				assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedUnretryable, status)
				require.ErrorIs(t, err, at.ErrDirty)
				require.ErrorContains(t, err, c.want)
				require.ErrorContains(t, err, "\n"+c.row)
				assert.Equal(t, before, e.dump(allStock), "nothing of the branch is undone")
				assert.Equal(t, "1", e.undoRows(), "the record stays as evidence")
			}
		})
	})
}

// A rollback succeeds if its rows have already been restored by hand, and an operator has confirmed that.
func TestRowsThatAreBackAlready(t *testing.T) {
	onEachDialect(t, settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		ctx, x := e.global()
		e.exec(ctx, "UPDATE stock SET n = 11 WHERE id = 1")
		e.exec(ctx, "DELETE FROM stock WHERE id = 2")
		e.exec(ctx, "INSERT INTO stock (id) VALUES (4)")
		e.run("UPDATE stock SET n = 10 WHERE id = 1")
		e.run("INSERT INTO stock VALUES (2, 20, 'b')")
		e.run("DELETE FROM stock WHERE id = 4")
		_, err := e.tryRollback(x)
		require.ErrorIs(t, err, at.ErrDirty)
		e.tc.resolve(x)
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(allStock))
		assert.Equal(t, "0", e.undoRows())
	})
}

// A rollback request may arrive twice, before phase one, or for a branch that never existed. Phase one must not be able
// to commit after that rollback.
func TestRollbackBeforePhaseOne(t *testing.T) {
	onEachDialect(t, settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		var late rm.Branch
		ctx, x := e.global()
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		late = rm.Branch{XID: x, ID: 1, Type: protocol.TypeAT, ResourceID: e.id}
		for range 2 {
			status, err := e.connector.Resource().Rollback(t.Context(), late)
			if e.dialect == schema.SQLite && err != nil { // The open transaction locks the database file.
				require.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
				require.NoError(t, tx.Rollback())
				status, err = e.connector.Resource().Rollback(t.Context(), late)
				require.NoError(t, err)
				require.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
				tx, err = e.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				break
			}
			require.NoError(t, err)
			require.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
		}
		assert.Equal(t, undo.Context{}.String()+"|{}|1\n", e.dump("SELECT context, rollback_info, log_status FROM undo_log"))
		_, err = tx.Exec("UPDATE stock SET n = 0")
		require.NoError(t, err)
		require.ErrorIs(t, tx.Commit(), rm.ErrNotActive)
		assert.Equal(t, before, e.dump(allStock))
		assert.Equal(t, protocol.BranchPhaseOneFailed, e.tc.reported()[0].Status)
		assert.Equal(t, "1", e.undoRows())
		e.requireClean("stock")
	})
}

func TestRollbackTwiceIsRollbackOnce(t *testing.T) {
	onEachDialect(t, settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		ctx, x := e.global()
		e.exec(ctx, "UPDATE stock SET n = 0")
		e.tc.rollback(x)
		e.run("UPDATE stock SET n = 77 WHERE id = 1")
		e.tc.rollback(x)
		assert.Equal(t, strings.Replace(before, "1|10", "1|77", 1), e.dump(allStock))
		e.tc.commit(x)
	})
}

func TestRecordsThatCannotBeUndone(t *testing.T) {
	type unfit struct {
		change string
		status protocol.BranchStatus
		want   error
	}
	check := func(t *testing.T, e *env, name string, c unfit) {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE stock SET n = 0")
		change := c.change
		if name == "other branch" && e.dialect == schema.PostgreSQL {
			change = "UPDATE undo_log SET rollback_info = convert_to(replace(convert_from(rollback_info, 'UTF8'), '\"branchId\":1', '\"branchId\":2'), 'UTF8')"
		}
		e.run(change)
		status, err := e.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
		require.Error(t, err)
		if c.want != nil {
			require.ErrorIs(t, err, c.want)
		}
		assert.Equal(t, c.status, status)
		assert.Equal(t, "1", e.undoRows())
	}
	cases := map[string]unfit{
		"damaged":         {"UPDATE undo_log SET rollback_info = 'garbage'", protocol.BranchPhaseTwoRollbackFailedUnretryable, undo.ErrUndecodable},
		"other branch":    {"UPDATE undo_log SET rollback_info = REPLACE(rollback_info, '\"branchId\":1', '\"branchId\":2')", protocol.BranchPhaseTwoRollbackFailedUnretryable, undo.ErrUndecodable},
		"written by kryo": {"UPDATE undo_log SET context = 'serializer=kryo&compressorType=NONE'", protocol.BranchPhaseTwoRollbackFailedRetryable, undo.ErrForeign},
	}
	onEachDialect(t, settings{}, stock, func(t *testing.T, e *env) {
		each(t, e, cases, func(t *testing.T, name string, c unfit) { check(t, e, name, c) })
	})
	t.Run("table is gone", func(t *testing.T) {
		onEachDialect(t, settings{}, stock, func(t *testing.T, e *env) {
			check(t, e, "", unfit{"DROP TABLE stock", protocol.BranchPhaseTwoRollbackFailedRetryable, meta.ErrNoTable})
		})
	})
}

// Concurrent rollback requests for one branch have the same result as a single request.
func TestConcurrentRollbacks(t *testing.T) {
	onEachDatabase(t, settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		ctx, x := e.global()
		e.exec(ctx, "UPDATE stock SET n = 0")
		e.exec(ctx, "DELETE FROM stock WHERE id = 3")
		branches := e.tc.branchesOf(x)
		for i := len(branches) - 1; i >= 0; i-- {
			var all sync.WaitGroup
			for range 8 {
				all.Go(func() {
					_, _ = e.connector.Resource().Rollback(t.Context(), branches[i])
				})
			}
			all.Wait()
		}
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(allStock))
	})
}

func TestAnOldUndoRecordStillRollsBack(t *testing.T) {
	onEachDatabase(t, settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		ctx, x := e.global()
		e.exec(ctx, "UPDATE stock SET n = 0 WHERE id = 1")
		e.run("UPDATE undo_log SET log_created = '2001-01-01 00:00:00'")
		e.exec(ctx, "UPDATE stock SET n = 0 WHERE id = 2")
		cleaner := rm.UndoCleaner(e.connector.Resource())
		require.NoError(t, cleaner.DeleteUndo(t.Context(), time.Hour))
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(allStock))
	})
}

// Java must be able to read AT's undo record, so the record has Java's format, including the quoted table name.
func TestTheRecordIsInJavasForm(t *testing.T) {
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE stock SET n = 0 WHERE id = 1")
		assert.Equal(t, undo.Context{}.String()+"|0\n", e.dump("SELECT context, log_status FROM undo_log"))
		record := e.dump("SELECT rollback_info FROM undo_log")
		for _, part := range []string{
			`{"@class":"org.apache.seata.rm.datasource.undo.BranchUndoLog","xid":"` + x + `","branchId":1,"sqlUndoLogs":["java.util.ArrayList",[`,
			"\"sqlType\":\"UPDATE\",\"tableName\":\"`stock`\"",
			`{"@class":"org.apache.seata.rm.datasource.sql.struct.Field","name":"id","keyType":"PRIMARY_KEY","type":4,"value":1}`,
			`{"@class":"org.apache.seata.rm.datasource.sql.struct.Field","name":"n","keyType":"NULL","type":4,"value":10}`,
		} {
			assert.Contains(t, record, part)
		}
	})
}

// A rollback reads only its own branch's undo record, so a lock on another record does not block it.
func TestRollbackTouchesItsOwnRecordOnly(t *testing.T) {
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE stock SET n = 0 WHERE id = 1")
		other, y := e.global()
		e.exec(other, "UPDATE stock SET n = 0 WHERE id = 2")
		holder, err := e.plain.Begin()
		require.NoError(t, err)
		defer func() { require.NoError(t, holder.Rollback()) }()
		_, err = holder.Exec("UPDATE undo_log SET log_modified = NOW(6) WHERE xid = ? AND branch_id = 2", y)
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		status, err := e.connector.Resource().Rollback(ctx, e.tc.branchesOf(x)[0])
		require.NoError(t, err)
		assert.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
	})
}

// noQueries is a meta.Queryer that fails every query.
type noQueries struct{}

func (noQueries) Query(context.Context, string, ...any) ([][]any, error) { return nil, assert.AnError }

// If another session keeps a row locked, the rollback times out, instead of waiting and occupying its connection
// forever.
func TestARollbackDoesNotWaitForARowLockWithoutEnd(t *testing.T) {
	check := func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE stock SET n = 99 WHERE id = 1")
		other, err := e.plain.Begin()
		require.NoError(t, err)
		_, err = other.Exec("SELECT n FROM stock WHERE id = 1 FOR UPDATE")
		require.NoError(t, err)
		b := e.tc.branchesOf(x)[0]
		status, err := e.connector.Resource().Rollback(t.Context(), b)
		require.Error(t, err)
		assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
		_, err = e.connector.Resource().TableCache().Table(t.Context(), noQueries{}, "", "stock")
		assert.NoError(t, err, "the table stays cached after a lock timeout")
		require.NoError(t, other.Rollback())
		e.tc.rollback(x)
		assert.Equal(t, "10\n", e.dump("SELECT n FROM stock WHERE id = 1"))
	}
	t.Run("PostgreSQL", func(t *testing.T) {
		check(t, openPostgres(t, settings{urlSuffix: "&lock_timeout=100"}, stock))
	})
	onMySQL(t, settings{dsn: func(c *mysql.Config) { c.Params = map[string]string{"innodb_lock_wait_timeout": "1"} }}, stock, check)
}
