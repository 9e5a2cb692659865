package repairsql_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/repairsql"
)

// forgetfulCoordinator accepts every branch, and never sends a phase-two request.
type forgetfulCoordinator struct {
	rm.Coordinator
	resource *at.Resource
	branches []int64
}

func (c *forgetfulCoordinator) RegisterResource(_ context.Context, r rm.Resource) error {
	c.resource = r.(*at.Resource)
	return nil
}

func (c *forgetfulCoordinator) RegisterBranch(context.Context, rm.Registration) (int64, error) {
	c.branches = append(c.branches, time.Now().UnixNano())
	return c.branches[len(c.branches)-1], nil
}

func (*forgetfulCoordinator) CheckLocks(context.Context, string, protocol.BranchType, string, string) error {
	return nil
}

// lose runs each statement as a branch of a transaction that is never committed or rolled back. The column stock.sold,
// if it exists, is declared a counter.
func (s *shop) lose(statements ...string) repairsql.Lost {
	s.Helper()
	c := new(forgetfulCoordinator)
	cfg := s.config
	cfg.Counters = "stock.sold"
	db, err := datasource.Open(s.Context(), c, cfg)
	require.NoError(s, err)
	defer db.Close()
	lost := repairsql.Lost{XID: fmt.Sprint("tc:8091:", time.Now().UnixNano()), Comment: "a\nDROP TABLE stock;"}
	for _, statement := range statements {
		_, err := db.ExecContext(xid.NewContext(s.Context(), lost.XID), statement)
		require.NoError(s, err, statement)
	}
	for _, branch := range c.branches {
		record, err := c.resource.DescribeUndo(s.Context(), lost.XID, branch)
		require.NoError(s, err)
		lost.Records = append(lost.Records, *record)
	}
	return lost
}

// undo runs the undo script twice, like an SQL client that continues after errors. It declares the column n an amount,
// and all other numeric columns plain values.
func (s *shop) undo(lost ...repairsql.Lost) operator.Repair {
	s.Helper()
	return s.undoKeeping(nil, lost...)
}

func (s *shop) undoKeeping(keep []string, lost ...repairsql.Lost) operator.Repair {
	s.Helper()
	options := operator.RepairOptions{Amounts: []string{"n"}}
	options.Values = repairsql.UndoScript(lost, options).Undecided
	r := repairsql.UndoScript(lost, options, keep...)
	session, err := s.shell.Conn(s.Context())
	require.NoError(s, err)
	defer session.Close()
	for range 2 {
		for statement := range strings.SplitSeq(r.SQL, ";\n") {
			if _, err := session.ExecContext(s.Context(), statement); err != nil {
				s.Logf("%.200s: %v", statement, err)
			}
		}
	}
	return r
}

func (s *shop) recorded() string { return s.rows("SELECT DISTINCT xid FROM undo_log ORDER BY xid") }

func TestUndoKeepsLaterChangesOfAnAmount(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		first := s.lose(take, "UPDATE stock SET n = n - 5, note = 'b'", "INSERT INTO stock VALUES (3, 1, 'new')", "UPDATE stock SET n = 7 WHERE id = 3")
		second := s.lose("UPDATE stock SET note = 'c' WHERE id = 1", "DELETE FROM stock WHERE id = 2")
		s.exec("UPDATE stock SET n = n + 50 WHERE id = 1")
		undecided := repairsql.UndoScript([]repairsql.Lost{second, first}, operator.RepairOptions{})
		require.Equal(s, []string{"stock.n"}, undecided.Undecided)
		require.Empty(s, undecided.SQL)
		s.undo(second, first)
		require.Equal(s, "1 150 a, 2 100 a", s.stock())
		require.Empty(s, s.recorded())
	})
}

func TestUndoLeavesKeptColumnsAsTheyAre(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		lost := s.lose("UPDATE stock SET n = n - 5, note = 'b' WHERE id = 1", "DELETE FROM stock WHERE id = 2", "INSERT INTO stock VALUES (3, 1, 'new')")
		s.exec("UPDATE stock SET note = 'later'")
		s.undoKeeping([]string{"sale.note"}, lost)
		require.Equal(s, "1 95 later, 3 1 later", s.stock(), "the later note stops the script")
		s.undoKeeping([]string{"stock.note"}, lost)
		require.Equal(s, "1 100 later, 2 100 a", s.stock(), "a deleted row gets all its values back")
		require.Empty(s, s.recorded())
	})
}

func TestATransactionIsUndoneCompletelyOrNotAtAll(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		s.exec("CREATE TABLE sale (id INT PRIMARY KEY, code VARCHAR(9) UNIQUE)",
			"CREATE TABLE line (id INT PRIMARY KEY, sale INT, FOREIGN KEY (sale) REFERENCES sale (id) ON DELETE CASCADE)",
			"INSERT INTO sale VALUES (1, 'a'), (2, 'b'), (3, 'c')")
		for _, c := range []struct{ lost, later string }{
			{"UPDATE sale SET code = 'd' WHERE id = 1", "UPDATE sale SET code = 'D' WHERE id = 1"},
			{"DELETE FROM sale WHERE id = 2", "INSERT INTO sale VALUES (2, 'e')"},
			{"DELETE FROM sale WHERE id = 3", "INSERT INTO sale VALUES (4, 'c')"}, // The script's INSERT fails with an error.
			{"INSERT INTO sale VALUES (5, 'f')", "UPDATE sale SET code = 'g' WHERE id = 5"},
			{"INSERT INTO sale VALUES (6, 'h')", "INSERT INTO line VALUES (1, 6)"},
		} {
			s.exec("DELETE FROM undo_log", "UPDATE stock SET n = 100")
			blocked := s.lose(take, c.lost, take)
			free := s.lose("UPDATE stock SET n = n - 9 WHERE id = 2")
			s.exec(c.later)
			const others = "SELECT sale.*, line.id FROM sale LEFT JOIN line ON line.sale = sale.id ORDER BY sale.id"
			before := s.rows(others)
			s.undo(blocked, free)
			require.Equal(s, "1 98 a, 2 100 a", s.stock(), c.later)
			require.Equal(s, before, s.rows(others), c.later)
			require.Equal(s, blocked.XID, s.recorded(), c.later)
		}
	})
}

func TestUndoOfCountersCascadesAndTablesWithoutAKey(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		if s.dialect == schema.SQLite {
			s.config.DSN += "&_pragma=foreign_keys(1)"
		}
		s.exec("ALTER TABLE stock ADD sold INT NOT NULL DEFAULT 10", "ALTER TABLE stock ADD updated_at TIMESTAMP NULL",
			"CREATE TABLE part (id INT PRIMARY KEY, stock INT, FOREIGN KEY (stock) REFERENCES stock (id) ON DELETE CASCADE)",
			"INSERT INTO part VALUES (1, 2), (2, 2)", "CREATE TABLE trail (note VARCHAR(9))", "INSERT INTO trail VALUES ('sold')")
		lost := s.lose("UPDATE stock SET sold = sold - 3 WHERE id = 1", "UPDATE stock SET note = 'b', updated_at = '2021-01-01' WHERE id = 1",
			"DELETE FROM stock WHERE id = 2", "INSERT INTO trail VALUES ('sold'), ('sold')")
		s.exec("UPDATE stock SET sold = sold - 1, updated_at = '2022-01-01'")
		s.undo(lost)
		require.Equal(s, "1 a 9, 2 a 10", s.rows("SELECT id, note, sold FROM stock ORDER BY id"))
		require.Equal(s, "1 2, 2 2", s.rows("SELECT * FROM part ORDER BY id"))
		require.Equal(s, "sold", s.rows("SELECT * FROM trail"))
	})
}

func TestUndoOfAwkwardNamesTypesAndValues(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		table, set := s.awkwardTable()
		long := s.dialect.Quote("long")
		s.exec("ALTER TABLE "+table+" ADD "+long+" TEXT", "UPDATE "+table+" SET "+long+" = '"+strings.Repeat("桥", 9000)+"'")
		before := s.rows("SELECT * FROM " + table)
		for _, statements := range [][]string{{set(2), set(3)}, {set(3), "DELETE FROM " + table}} {
			r := s.undo(s.lose(statements...))
			require.Empty(s, r.Manual, r.SQL)
			require.Equal(s, before, s.rows("SELECT * FROM "+table))
			require.Empty(s, s.recorded())
		}
	})
}

func TestATransactionWithoutSafeSQLIsLeftAlone(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		manual := s.lose(take, "UPDATE stock SET note = 'b' WHERE id = 1")
		unreadable := s.lose("UPDATE stock SET n = 0 WHERE id = 2")
		manual.Records[1].Rows[0].Manual = true
		unreadable.Unreadable = "only Java reads it"
		r := s.undo(unreadable, manual)
		require.Equal(s, []string{unreadable.XID, manual.XID}, r.Manual)
		require.Contains(s, r.SQL, `--     n: before "100", after "99"`)
		require.Equal(s, "1 99 b, 2 0 a", s.stock())
	})
}
