//go:build linux

package javaclient

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// These are the statuses with which Java's resource manager replies to a rollback request.
const (
	javaRolledBack = "PhaseTwo_Rollbacked"
	javaTriesAgain = "PhaseTwo_RollbackFailed_Retryable"
)

// run executes statements outside of any global transaction.
func (m *mixed) run(t *testing.T, statements ...string) {
	t.Helper()
	conn, err := m.plain.Conn(t.Context())
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close()) }()
	// Allow zero dates, which occur in the data of old applications.
	_, err = conn.ExecContext(t.Context(), "SET SESSION sql_mode = ''")
	require.NoError(t, err)
	for _, s := range statements {
		_, err := conn.ExecContext(t.Context(), s)
		require.NoError(t, err, s)
	}
	_, err = conn.ExecContext(t.Context(), "SET SESSION sql_mode = DEFAULT")
	require.NoError(t, err)
}

// dump returns the result of a query as text, with one line for each row.
func (m *mixed) dump(t *testing.T, query string, args ...any) string {
	t.Helper()
	rows, err := m.plain.Query(query, args...)
	require.NoError(t, err, query)
	defer func() { require.NoError(t, rows.Close()) }()
	columns, err := rows.Columns()
	require.NoError(t, err)
	var b strings.Builder
	for rows.Next() {
		row := make([]string, len(columns))
		into := make([]any, len(columns))
		for i := range row {
			into[i] = &row[i]
		}
		require.NoError(t, rows.Scan(into...))
		b.WriteString(strings.Join(row, " ") + "\n")
	}
	require.NoError(t, rows.Err())
	return b.String()
}

// inGo runs statements in Go, as one branch of x. inJava does the same in Java.
func (m *mixed) inGo(t *testing.T, x string, statements ...string) error {
	ctx := xid.NewContext(t.Context(), x)
	tx, err := m.goDB.BeginTx(ctx, nil)
	require.NoError(t, err)
	for _, s := range statements {
		if _, err := tx.ExecContext(ctx, s); err != nil {
			require.NoError(t, tx.Rollback())
			return err
		}
	}
	return tx.Commit()
}

func (m *mixed) inJava(x string, statements ...string) javapeer.Answer {
	return m.java.Do(javapeer.Command{"op": "sql", "xid": x, "datasource": m.source, "statements": statements})
}

// branch returns the only branch that x has in this database.
func (m *mixed) branch(t *testing.T, x string) rm.Branch {
	t.Helper()
	b := rm.Branch{XID: x, ResourceID: m.resource.ID()}
	require.NoError(t, m.plain.QueryRow("SELECT branch_id FROM undo_log WHERE xid = '"+x+"' AND context NOT LIKE 'branchId=%'").Scan(&b.ID))
	return b
}

// undoInJava tells Java's resource manager to roll back a branch.
func (m *mixed) undoInJava(b rm.Branch) (status string) {
	return m.java.Must(javapeer.Command{"op": "undo", "datasource": m.source, "xid": b.XID, "branch": b.ID}).Status
}

// end rolls back x, whose branches have already been undone.
func (m *mixed) end(t *testing.T, x string) {
	t.Helper()
	require.Equal(t, "Rollbacked", m.java.Must(javapeer.Command{"op": "rollback", "xid": x}).Status)
	m.run(t, "DELETE FROM undo_log WHERE log_status = 1")
}

// testForeignRecord uses an undo record that only Java can read. The transaction must stay visible, and be rolled back
// as soon as a service can read the record.
func (m *mixed) testForeignRecord(t *testing.T) {
	before := accounts(t, m.plain)
	x := begin(m.java)
	require.NoError(t, m.inGo(t, x, "UPDATE account SET money = money + 1"))
	b := m.branch(t, x)
	context := strings.TrimSpace(m.dump(t, "SELECT context FROM undo_log WHERE branch_id = ?", b.ID))
	set := func(context string) {
		_, err := m.plain.Exec("UPDATE undo_log SET context = ? WHERE branch_id = ?", context, b.ID)
		require.NoError(t, err)
	}
	set("serializer=kryo&compressorType=NONE&map=16777216")
	require.Equal(t, "RollbackRetrying", m.java.Must(javapeer.Command{"op": "rollback", "xid": x}).Status)
	assert.NotEqual(t, before, accounts(t, m.plain))
	assert.Equal(t, "1\n", m.dump(t, "SELECT COUNT(*) FROM undo_log WHERE xid = ?", x), "the record stays")
	set(context)
	require.Eventually(t, func() bool {
		return m.java.Must(javapeer.Command{"op": "status", "xid": x}).Status == "Rollbacked"
	}, patience, 50*time.Millisecond)
	assert.Equal(t, before, accounts(t, m.plain))
	m.noUndoLeft(t)
}

// testColumns makes each language roll back the other's changes, for every column type.
func (m *mixed) testColumns(t *testing.T, server string) {
	captures := newCaptures(t, server)
	for i, c := range columns {
		table := fmt.Sprintf("column%d", i)
		m.run(t, append([]string{"CREATE TABLE " + table + " (id BIGINT PRIMARY KEY, v " + c.declared + ")"}, c.rows(table, 1)...)...)
		before := m.dump(t, c.displayQuery(table))
		t.Run(c.name+", Go's record", func(t *testing.T) { m.testGoRecord(t, c, table, before) })
		t.Run(c.name+", Java's record", func(t *testing.T) { m.testJavaRecord(t, c, table, before, captures) })
	}
	captures.close(t)
}

// testGoRecord checks that Java either restores exactly the values in Go's undo record, or leaves the record to Go.
// This includes values that Java's own record would have lost.
func (m *mixed) testGoRecord(t *testing.T, c column, table, before string) {
	x := begin(m.java)
	defer m.end(t, x)
	statements := c.changes(table)
	if c.unreadable {
		statements = statements[len(statements)-1:]
	}
	require.NoError(t, m.inGo(t, x, statements...))
	require.NotEqual(t, before, m.dump(t, c.displayQuery(table)))
	b := m.branch(t, x)
	if c.undoneBy == goOnly {
		require.Equal(t, javaTriesAgain, m.undoInJava(b))
		_, err := m.resource.Rollback(t.Context(), b)
		require.NoError(t, err)
	} else {
		assert.Equal(t, javaRolledBack, m.undoInJava(b))
	}
	assert.Equal(t, before, m.dump(t, c.displayQuery(table)))
	assert.Equal(t, "0\n", m.dump(t, "SELECT COUNT(*) FROM undo_log WHERE xid = ?", x))
}

// testJavaRecord checks that Go restores everything that Java's undo record contains.
func (m *mixed) testJavaRecord(t *testing.T, c column, table, before string, captures *captures) {
	x := begin(m.java)
	defer m.end(t, x)
	written := m.inJava(x, c.changes(table)...)
	if c.unreadable {
		require.NotEmpty(t, written.Error, "Java's driver reads it now")
		require.Equal(t, before, m.dump(t, c.displayQuery(table)))
		return
	}
	require.Empty(t, written.Error)
	require.NotEqual(t, before, m.dump(t, c.displayQuery(table)))
	b := m.branch(t, x)
	captures.add(t, m, c, b)
	_, err := m.resource.Rollback(t.Context(), b)
	require.NoError(t, err)
	assert.Equal(t, c.withLosses(before), m.dump(t, c.displayQuery(table)))
	assert.Equal(t, "0\n", m.dump(t, "SELECT COUNT(*) FROM undo_log WHERE xid = ?", x))
}

// testExtendedRecord checks that Java keeps an undo record that is marked for newer readers, and asks the coordinator
// to retry.
func (m *mixed) testExtendedRecord(t *testing.T) {
	m.run(t, "CREATE TABLE marked (id BIGINT PRIMARY KEY)")
	x := begin(m.java)
	defer m.end(t, x)
	require.NoError(t, m.inGo(t, x, "INSERT INTO marked VALUES (1)"))
	marked := undo.Record{Entries: []undo.Entry{{Extension: undo.Debit}}}.Context()
	m.run(t, fmt.Sprintf("UPDATE undo_log SET context = '%s' WHERE xid = '%s'", marked, x))
	b := m.branch(t, x)
	require.Equal(t, javaTriesAgain, m.undoInJava(b))
	require.Equal(t, "1\n", m.dump(t, "SELECT id FROM marked"))
	_, err := m.resource.Rollback(t.Context(), b)
	require.NoError(t, err)
	require.Empty(t, m.dump(t, "SELECT id FROM marked"))
}
