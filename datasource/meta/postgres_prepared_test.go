package meta_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// withPreparedCheck returns the same database with a separate cache and a single connection. It waits until the
// pipelined probe relies on the prepared check, and no longer queries the table's columns. It returns nil for MySQL.
func (w *watched) withPreparedCheck(need meta.Need) *watched {
	if w.dialect != schema.PostgreSQL {
		return nil
	}
	if w.prepared == nil {
		w.prepared = &watched{T: w.T, dialect: w.dialect, admin: w.admin, db: open(w.T, "pgx", w.dsn), cache: meta.New(w.dialect)}
		w.prepared.db.SetMaxOpenConns(1)
	}
	p := w.prepared
	require.Eventually(w, func() bool { return p.isFresh(need) && !p.asksForColumns() }, time.Minute, time.Millisecond)
	return p
}

// isFresh runs the given statements in a new transaction, and then reports whether a pipelined probe confirms the
// cached table.
func (w *watched) isFresh(need meta.Need, statements ...string) bool {
	table := w.cached()
	tx := w.begin(statements...)
	defer tx.Rollback()
	return w.confirm(tx, table, w.cache.Probe(table, need).Pipelined())
}

func (w *watched) asksForColumns() bool {
	queries := w.cache.Probe(w.cached(), meta.NeedTable).Pipelined().Queries
	return slices.ContainsFunc(queries, func(query string) bool { return strings.Contains(query, "attrelid = c.oid AND attnum > 0") })
}

func TestThePreparedCheckFollowsATableThatHidesAnother(t *testing.T) {
	w := watchPostgres(t)
	w.run("CREATE SCHEMA AUTHORIZATION CURRENT_USER")
	w.notices(meta.NeedTable, "CREATE TABLE acct (id INT PRIMARY KEY)", "ALTER TABLE acct ADD n INT")
}

const quietTrigger = "CREATE TRIGGER quiet BEFORE UPDATE ON acct FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()"

func TestAnOldSnapshotProvesNoPreparedCheck(t *testing.T) {
	w := watchPostgres(t)
	w.run(w.child("line")) // the table now has triggers, so a further trigger adds a catalogue row but changes none
	p := w.withPreparedCheck(meta.NeedTable)
	table := p.cached()
	probe := p.cache.Probe(table, meta.NeedTable).Pipelined()
	w.run("ANALYZE acct")
	old := p.begin("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
	w.run(quietTrigger)
	answers := p.send(old, probe)
	answers[0][0][0] = "1 analysed before the transaction" // as if the driver had just prepared the check
	fresh, err := p.cache.Confirm(t.Context(), old, table, probe, answers)
	require.NoError(t, err)
	require.True(t, fresh, "the snapshot hides the trigger")
	require.NoError(t, old.Rollback())

	answers[0][0][2] = "read committed"
	fresh, err = p.cache.Confirm(t.Context(), p.begin(), table, probe, answers)
	require.NoError(t, err)
	assert.False(t, fresh)
}

// The server analyses the check twice in one transaction, so both analyses have the same time. The migration between
// them must still be detected.
func TestAMigrationBetweenTwoPreparedChecksOfOneTransaction(t *testing.T) {
	w := watchPostgres(t)
	p := w.withPreparedCheck(meta.NeedTable)
	table := p.cached()
	probe := p.cache.Probe(table, meta.NeedTable).Pipelined()
	w.run("ANALYZE acct")
	tx := p.begin("SAVEPOINT s")
	require.True(t, p.confirm(tx, table, probe))
	_, err := tx.Exec("ROLLBACK TO s")
	require.NoError(t, err)
	w.run(quietTrigger)
	assert.False(t, p.confirm(tx, table, probe))
}

func TestThePreparedCheckIsGivenUpIfNothingIsPrepared(t *testing.T) {
	w := watchPostgres(t)
	w.db = open(t, "pgx", w.dsn+"&default_query_exec_mode=simple_protocol")
	queries := func() int { return len(w.cache.Probe(w.cached(), meta.NeedTable).Pipelined().Queries) }
	for i := 0; queries() > 1; i++ {
		require.Less(t, i, 2000)
		require.True(t, w.isFresh(meta.NeedTable))
		require.True(t, w.asksForColumns())
	}
}
