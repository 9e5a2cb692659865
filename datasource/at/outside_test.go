package at_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

var goods = []string{
	"CREATE TABLE goods (id INT PRIMARY KEY, code INT UNIQUE, n INT, price INT, views INT, score INT GENERATED ALWAYS AS (n + views) STORED)",
	"CREATE TABLE offer (id INT PRIMARY KEY, code INT, clicks INT, FOREIGN KEY (code) REFERENCES goods (code) ON UPDATE CASCADE ON DELETE CASCADE)",
	"CREATE TABLE tag (code INT, k INT, PRIMARY KEY (code, k), FOREIGN KEY (code) REFERENCES goods (code) ON UPDATE CASCADE ON DELETE CASCADE)",
}

const (
	addGoods  = "INSERT INTO goods (id, code, n, price, views) VALUES "
	sellOne   = "UPDATE goods SET n = n - 1 WHERE id = 1"
	addOne    = "UPDATE goods SET n = n + 1 WHERE id = 1"
	viewGoods = "UPDATE goods SET views = views + 1"
)

var enforcingKeys = settings{dsnSuffix: "&_pragma=foreign_keys(1)"}

func comparingChanged(c *at.Config) { c.CompareChangedOnly = true }

func (e *env) resetGoods() string {
	for _, statement := range []string{"DELETE FROM undo_log", "DELETE FROM goods", addGoods + "(1, 1, 100, 5, 0), (2, 2, 100, 5, 0)",
		"INSERT INTO offer VALUES (1, 1, 0)", "INSERT INTO tag VALUES (1, 1)"} {
		e.run(statement)
	}
	return e.dumpGoods()
}

func (e *env) dumpGoods() string {
	return e.dump("SELECT * FROM goods ORDER BY id") + e.dump("SELECT * FROM offer ORDER BY id") + e.dump("SELECT * FROM tag")
}

// branchThenOutside runs statements, separated by semicolons, as one branch. It then runs the statement outside without
// a global transaction, and returns the branch.
func (e *env) branchThenOutside(statements, outside string) rm.Branch {
	ctx, x := e.global()
	defer e.tc.release(x)
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(e.t, err)
	defer func() { _ = tx.Rollback() }()
	for statement := range strings.SplitSeq(statements, ";") {
		_, err = tx.ExecContext(ctx, statement)
		require.NoError(e.t, err, statement)
	}
	require.NoError(e.t, tx.Commit())
	if outside != "" {
		e.run(outside)
	}
	return e.tc.branchesOf(x)[0]
}

// rollBackWith rolls back a branch with the given flags. It returns the reported hazards, and the error's text if the
// rollback has stopped for an operator.
func (e *env) rollBackWith(b rm.Branch, flags ...ext.BranchFlag) (hazards []hazard.Counted, stopped string) {
	for _, f := range flags {
		b.ApplicationData = f.AddTo(b.ApplicationData)
	}
	c := &hazard.Client{Logger: slog.New(slog.DiscardHandler)}
	status, err := e.connector.Resource().Rollback(hazard.NewContext(e.t.Context(), c), b)
	if err != nil {
		require.ErrorIs(e.t, err, at.ErrDirty)
		require.Equal(e.t, protocol.BranchPhaseTwoRollbackFailedUnretryable, status)
		stopped = err.Error()
	}
	return c.Unsent.Take(), stopped
}

func (e *env) rollsBackQuietly(b rm.Branch, flags ...ext.BranchFlag) {
	e.t.Helper()
	hazards, stopped := e.rollBackWith(b, flags...)
	require.Empty(e.t, stopped)
	require.Empty(e.t, hazards)
}

// unchecked returns a branch as the previous release may have registered it, without ext.BranchChecked.
func unchecked(b rm.Branch) rm.Branch {
	b.ApplicationData = strings.Replace(b.ApplicationData, ","+string(ext.BranchChecked), "", 1)
	return b
}

func (e *env) upsertOfOne() string {
	if e.dialect == schema.MySQL {
		return addGoods + "(1, 1, 0, 0, 0) ON DUPLICATE KEY UPDATE n = 99, price = 5"
	}
	return addGoods + "(1, 1, 0, 0, 0) ON CONFLICT (id) DO UPDATE SET n = 99, price = 5"
}

func TestOutsideWriterUndoesARow(t *testing.T) {
	onEachDatabase(t, enforcingKeys, goods, func(t *testing.T, e *env) {
		for name, c := range map[string][2]string{
			"update":       {sellOne, addOne},
			"upsert":       {e.upsertOfOne(), addOne},
			"insert":       {addGoods + "(3, 3, 1, 1, 1)", "DELETE FROM goods WHERE id = 3"},
			"delete":       {"DELETE FROM goods WHERE id = 2", addGoods + "(2, 2, 100, 5, 0)"},
			"second sale":  {sellOne + ";" + sellOne, addOne},
			"among others": {"UPDATE offer SET clicks = 1;" + sellOne + ";UPDATE goods SET n = 7, code = 9 WHERE id = 2", addOne},
		} {
			t.Run(name, func(t *testing.T) {
				want := e.in(t).resetGoods()
				b := unchecked(e.branchThenOutside(c[0], c[1]))
				hazards, stopped := e.rollBackWith(b)
				require.Empty(t, stopped)
				require.Len(t, hazards, 1)
				require.Equal(t, ext.HazardAlreadyUndone, hazards[0].Kind)
				require.Equal(t, b.XID, hazards[0].XID)
				require.Contains(t, hazards[0].Cause, "goods, row id=")
				e.rollsBackQuietly(b) // phase two is repeated

				e.rollsBackQuietly(unchecked(e.branchThenOutside(c[0], c[1])), ext.BranchRetried)

				b = e.branchThenOutside(c[0], c[1])
				hazards, stopped = e.rollBackWith(b)
				require.Len(t, hazards, 1)
				require.Contains(t, stopped, "qiao tx resolve")
				require.NotContains(t, stopped, "CompareChangedOnly")
				_, stopped = e.rollBackWith(b, ext.BranchRetried)
				require.NotEmpty(t, stopped)
				e.rollsBackQuietly(b, ext.BranchResolved)
				require.Equal(t, want, e.dumpGoods())
			})
		}
	})
}

func TestOutsideWriterIsNotBlamedForTheRollbackItself(t *testing.T) {
	const recode = "UPDATE goods SET code = 7 WHERE id = 1"
	onEachDatabase(t, enforcingKeys, goods, func(t *testing.T, e *env) {
		for name, statements := range map[string]string{
			"no change":         "UPDATE goods SET n = 100",
			"there and back":    sellOne + ";" + addOne,
			"insert and delete": addGoods + "(3, 3, 1, 1, 1);DELETE FROM goods WHERE id = 3",
			"cascade":           recode,
			"cascade and back":  recode + ";UPDATE goods SET code = 1 WHERE id = 1",
			"cascade, refilled": recode + ";" + addGoods + "(3, 1, 1, 1, 1);INSERT INTO tag VALUES (1, 1);UPDATE offer SET code = 1",
			"cascading delete":  "DELETE FROM goods",
		} {
			t.Run(name, func(t *testing.T) {
				want := e.in(t).resetGoods()
				e.rollsBackQuietly(e.branchThenOutside(statements, ""))
				require.Equal(t, want, e.dumpGoods())
			})
		}
	})
}

func TestOutsideWriterIsNotBlamedForATrigger(t *testing.T) {
	e := onSQLite(t, settings{config: func(c *at.Config) { c.TrustedTriggers = "restock" }}, goods...)
	want := e.resetGoods()
	e.run("CREATE TRIGGER restock AFTER DELETE ON offer BEGIN " + addOne + "; END")
	e.rollsBackQuietly(e.branchThenOutside(sellOne+";INSERT INTO offer VALUES (2, 1, 0)", ""))
	require.Equal(t, want, e.dumpGoods())
}

// The error of a service without CompareChangedOnly mentions that setting if, and only if, a service with the setting
// can roll back the same record.
func TestOutsideWriterChangesOtherColumns(t *testing.T) {
	const reprice = "UPDATE goods SET price = 6"
	onEachDatabase(t, enforcingKeys, goods, func(t *testing.T, e *env) {
		lenient := e.reopen(settings{config: comparingChanged})
		for name, c := range map[string]struct {
			branch, outside string
			helps           bool
		}{
			"other column":          {sellOne, viewGoods, true},
			"one of two rows":       {"UPDATE goods SET n = id", viewGoods + " WHERE id = 2", true},
			"several statements":    {sellOne + ";" + reprice + ";" + sellOne, viewGoods, true},
			"upsert":                {e.upsertOfOne(), viewGoods, true},
			"cascade":               {"UPDATE goods SET code = 7 WHERE id = 1", viewGoods, true},
			"same column":           {sellOne, viewGoods + ", n = 50", false},
			"assigned, unchanged":   {"UPDATE goods SET n = 1, PRICE = 5", reprice, false},
			"assigned by an upsert": {e.upsertOfOne(), reprice, false},
			"earlier statement's":   {"UPDATE goods SET price = 9;" + sellOne, reprice, false},
			"inserted row":          {addGoods + "(3, 3, 1, 1, 1);UPDATE goods SET n = 2", viewGoods, false},
			"deleted row":           {sellOne, "DELETE FROM goods", false},
		} {
			t.Run(name, func(t *testing.T) {
				e.in(t).resetGoods()
				e.run(c.outside)
				want := e.dumpGoods()
				e.resetGoods()
				b := e.branchThenOutside(c.branch, c.outside)
				found := e.dumpGoods()
				_, stopped := e.rollBackWith(b)
				require.NotEmpty(t, stopped)
				require.Equal(t, c.helps, strings.Contains(stopped, "CompareChangedOnly"), stopped)
				require.Equal(t, found, e.dumpGoods())

				hazards, stopped := lenient.in(t).rollBackWith(b)
				require.Empty(t, hazards)
				require.Equal(t, c.helps, stopped == "", stopped)
				require.NotContains(t, stopped, "CompareChangedOnly")
				if !c.helps {
					want = found
				}
				require.Equal(t, want, e.dumpGoods())
			})
		}
		e.in(t).resetGoods()
		hazards, _ := lenient.in(t).rollBackWith(e.branchThenOutside(sellOne+";"+reprice, addOne))
		require.Len(t, hazards, 1, "a later statement on other columns does not hide an undone one")
	})
}

func TestOutsideWriterStopsAnOlderRecord(t *testing.T) {
	e := onSQLite(t, settings{config: comparingChanged}, goods...)
	e.resetGoods()
	b := e.branchThenOutside(sellOne, viewGoods)
	e.run(`UPDATE undo_log SET rollback_info = CAST(replace(CAST(rollback_info AS TEXT), ',"set":["n"]', '') AS BLOB)`)
	for _, e := range []*env{e, e.reopen(settings{})} {
		_, stopped := e.rollBackWith(b)
		require.Contains(t, stopped, "column views")
		require.NotContains(t, stopped, "CompareChangedOnly")
	}
}

func TestOutsideWriterKeepsItsTimeOfUpdate(t *testing.T) {
	ddl := []string{
		"CREATE TABLE goods (id INT PRIMARY KEY, n INT, views INT, seen TIMESTAMP(3) NULL ON UPDATE CURRENT_TIMESTAMP(3))",
		"INSERT INTO goods VALUES (1, 100, 0, '2001-01-01'), (2, 100, 0, '2001-01-01')",
	}
	zone := func(c *mysql.Config) { c.Params = map[string]string{"time_zone": "'+08:00'"} }
	onMySQL(t, settings{config: comparingChanged, dsn: zone}, ddl, func(t *testing.T, e *env) {
		e.rollsBackQuietly(e.branchThenOutside("UPDATE goods SET n = 7;"+sellOne, viewGoods+", seen = '2030-01-01' WHERE id = 1"))
		require.Equal(t, "100|1|2030-01-01 00:00:00.000\n100|0|2001-01-01 00:00:00.000\n",
			e.dump("SELECT n, views, CAST(seen AS CHAR) FROM goods ORDER BY id"))
		e.reopen(settings{}).rollsBackQuietly(e.branchThenOutside("UPDATE goods SET seen = NOW()", viewGoods))
	})
}
