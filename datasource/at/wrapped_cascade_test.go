package at_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

const (
	jobTables = `CREATE TABLE job (id BIGINT PRIMARY KEY, name TEXT UNIQUE, parent BIGINT REFERENCES job ON DELETE CASCADE);
		CREATE TABLE run (id INT PRIMARY KEY, job BIGINT REFERENCES job ON DELETE CASCADE);
		CREATE TABLE line (id INT PRIMARY KEY, run INT REFERENCES run ON DELETE CASCADE);
		CREATE TABLE memo (id INT PRIMARY KEY, job BIGINT REFERENCES job ON DELETE SET NULL, n INT);
		CREATE TABLE archive (id BIGINT, name TEXT) PARTITION BY RANGE (id); CREATE TABLE archive_rest PARTITION OF archive DEFAULT;
		CREATE TABLE daily (id INT, day DATE DEFAULT CURRENT_DATE, n INT, PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
		CREATE TABLE daily_rest PARTITION OF daily DEFAULT;
		INSERT INTO job VALUES (1, 'a', NULL), (2, 'b', NULL), (3, 'c', 2), (4, 'd', NULL);
		INSERT INTO run VALUES (1, 1), (2, 1), (3, 3), (4, 4); INSERT INTO line VALUES (1, 1), (2, 3), (3, 4);
		INSERT INTO memo VALUES (1, 1, 0), (2, 3, 0); INSERT INTO daily (id, n) VALUES (1, 1), (2, 2)`
	jobRows = `SELECT 'job' || t FROM job t UNION ALL SELECT 'run' || t FROM run t UNION ALL SELECT 'line' || t FROM line t
		UNION ALL SELECT 'memo' || t FROM memo t UNION ALL SELECT 'archive' || t FROM archive t UNION ALL SELECT 'daily' || t FROM daily t ORDER BY 1`
	takeJob = `WITH next AS (SELECT id FROM job ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED),
		gone AS (DELETE FROM job USING next WHERE job.id = next.id RETURNING job.*) SELECT name FROM gone`
	takeAllJobs = "WITH gone AS (DELETE FROM job RETURNING id) SELECT count(*) FROM gone"
	dropJob     = "WITH gone AS (DELETE FROM job WHERE id = 1 RETURNING *)"
	addUp       = " ON CONFLICT (id, day) DO UPDATE SET n = daily.n + excluded.n RETURNING n"
)

// beginJobs runs a statement in a transaction that stays open, and returns its result and then all rows.
func beginJobs(ctx context.Context, t *testing.T, db *sql.DB, statement string, args ...any) (*sql.Tx, []string) {
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = tx.Rollback() })
	rows, err := tx.QueryContext(ctx, statement, args...)
	require.NoError(t, err, statement)
	result := column(t, rows, nil)
	rows, err = tx.QueryContext(ctx, jobRows)
	return tx, append(result, column(t, rows, err)...)
}

func TestCTEsThatCascadeOrUpsertPartitions(t *testing.T) {
	e := onPostgres(t, settings{asWritten: true}, jobTables)
	before := e.dump(jobRows)
	for statement, args := range map[string][]any{
		takeJob: nil,
		"WITH gone AS (DELETE FROM job WHERE id IN (SELECT id FROM job WHERE name < $2 ORDER BY id LIMIT $1) RETURNING 1) SELECT count(*) FROM gone": {3, "z"},
		`-- name: JobDelete :one
		WITH one AS (SELECT id FROM job WHERE job.id = $1 FOR UPDATE), gone AS (DELETE FROM job AS j USING one WHERE j.id = one.id RETURNING j.id, name)
		SELECT name FROM job WHERE id = $1::bigint AND id NOT IN (SELECT id FROM gone) UNION SELECT name FROM gone`: {2},
		"WITH next AS (SELECT id FROM job ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED) DELETE FROM job WHERE id IN (TABLE next)": nil,
		"DELETE FROM job USING (SELECT id FROM job ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED) AS next WHERE job.id = next.id":  nil,
		"WITH m AS (UPDATE memo SET n = $1 RETURNING job), ids AS (SELECT job FROM m) DELETE FROM job WHERE id IN (TABLE ids)":  {7},
		"WITH r AS (DELETE FROM run WHERE id = $2) DELETE FROM job WHERE id = $1 OR id = $2":                                    {2, 1},
		"WITH gone AS (DELETE FROM job) SELECT 1":                                                  nil,
		dropJob + " INSERT INTO archive SELECT id, name FROM gone RETURNING name":                  nil,
		dropJob + " UPDATE memo SET n = 1 WHERE job IN (SELECT id FROM gone)":                      nil,
		dropJob + " DELETE FROM run WHERE job IN (SELECT id FROM gone)":                            nil,
		dropJob + " INSERT INTO job SELECT id, 'again' FROM gone":                                  nil,
		dropJob + " INSERT INTO job SELECT 9, name FROM gone":                                      nil,
		dropJob + ", made AS (INSERT INTO run VALUES (9, 4)) UPDATE line SET run = 9 WHERE id = 1": nil,
		"INSERT INTO daily VALUES ($1, CURRENT_DATE, 5)" + addUp:                                   {1},
		"INSERT INTO daily (id, n) VALUES (1, 5), (7, 5)" + addUp:                                  nil,
		"INSERT INTO daily SELECT unnest($1::int[]), CURRENT_DATE, 5" + addUp:                      {"{2,3,1}"},
		dropJob + " INSERT INTO daily SELECT id, CURRENT_DATE, 1 FROM gone" + addUp:                nil,
	} {
		plain, want := beginJobs(t.Context(), t, e.plain, statement, args...)
		require.NoError(t, plain.Rollback())
		ctx, x := e.global()
		tx, got := beginJobs(ctx, t, e.db, statement, args...)
		require.NoError(t, tx.Commit())
		require.Equal(t, want, got, statement)
		require.NotEqual(t, before, e.dump(jobRows), statement)
		e.tc.rollback(x)
		require.Equal(t, before, e.dump(jobRows), statement)
	}

	ctx, x := e.global()
	for _, rest := range []string{
		" UPDATE run SET job = (SELECT id FROM gone) WHERE id = 4", // The cascade reaches a row of line that AT could not foresee.
		", made AS (INSERT INTO job SELECT 9, name FROM gone) UPDATE run SET job = 9",
	} {
		_, err := e.db.ExecContext(ctx, dropJob+rest)
		require.ErrorIs(t, err, sqlparse.ErrUnsupported, rest)
		require.Equal(t, before, e.dump(jobRows))
	}

	// The workers of a job queue do not block each other.
	first, a := beginJobs(ctx, t, e.db, takeJob)
	other, y := e.global()
	second, b := beginJobs(other, t, e.db, takeJob)
	require.Equal(t, "ab", a[0]+b[0])
	require.NoError(t, first.Commit())
	require.NoError(t, second.Commit())
	e.tc.rollback(x)
	e.tc.rollback(y)
	require.Equal(t, before, e.dump(jobRows))
}

// If another transaction commits while the statement waits for it, its changes must survive the rollback.
func TestCTEsThatCascadeWaitForOthers(t *testing.T) {
	e := onPostgres(t, settings{asWritten: true}, jobTables)
	for _, c := range [][2]string{
		{"INSERT INTO run VALUES (7, 1)", takeAllJobs},
		{"INSERT INTO line VALUES (7, 1)", takeAllJobs},
		{"UPDATE memo SET n = 5", takeAllJobs},
		{"WITH j AS (INSERT INTO job VALUES (8)) INSERT INTO run VALUES (8, 8), (9, 1)", takeAllJobs},
		{"INSERT INTO line VALUES (8, 1)", "WITH m AS (DELETE FROM memo RETURNING job) DELETE FROM job WHERE id IN (TABLE m)"},
		{"UPDATE daily SET n = 50", "INSERT INTO daily SELECT 1, day, 1 FROM daily WHERE id = 1" + addUp},
		{"INSERT INTO daily VALUES (5, '2020-01-01', 50)", "INSERT INTO daily SELECT 5, '2020-01-01', 1" + addUp},
	} {
		other, want := beginJobs(t.Context(), t, e.plain, c[0])
		ctx, x := e.global()
		done := make(chan error, 1)
		go func() { done <- e.transact(ctx, "INSERT INTO archive VALUES (0)", c[1]) }()
		require.Eventually(t, func() bool {
			n, err := testenv.LockWaits(t.Context(), e.plain)
			return err == nil && n > 0 || len(done) > 0
		}, patience, time.Millisecond)
		require.NoError(t, other.Commit())
		require.NoError(t, <-done, c)
		e.tc.rollback(x)
		rows, err := e.plain.Query(jobRows)
		require.Equal(t, want, column(t, rows, err), c)
	}
}

func TestCascadesUnderRowLevelSecurity(t *testing.T) {
	y := newTenancy(t)
	const (
		refer   = "ALTER TABLE doc ADD FOREIGN KEY (team) REFERENCES team ON DELETE "
		byOwner = "ALTER TABLE team ADD n int UNIQUE; UPDATE team SET n = (name = 'BOB')::int;" +
			"ALTER TABLE doc ADD FOREIGN KEY (n) REFERENCES team (n) ON DELETE SET NULL;"
		nested = "ALTER TABLE team ADD up text REFERENCES team ON DELETE CASCADE; UPDATE team SET up = 'ANN';"
	)
	for name, c := range map[string]struct {
		ddl     string
		refused bool
	}{
		"visible rows":           {bySetting + refer + "CASCADE", false},
		"a policy by the parent": {"CREATE POLICY own ON doc USING (team IN (TABLE team));" + refer + "CASCADE", false},
		"SET NULL":               {bySetting + byOwner + "UPDATE doc SET n = 1 WHERE id = 3", false},
		"a hidden update":        {bySetting + byOwner, true},
		"a hidden deletion":      {bySetting + nested + refer + "CASCADE", true},
		"only hidden rows":       {"CREATE POLICY own ON doc USING (id > 2);" + refer + "CASCADE", true},
		"rows that get hidden":   {bySetting + refer + "SET NULL", true},
		"no way back":            {"CREATE POLICY own ON doc USING (true) WITH CHECK (id > 1);" + refer + "CASCADE", true},
	} {
		t.Run(name, func(t *testing.T) {
			before := y.reset(t, c.ddl)
			for _, statement := range []string{"DELETE FROM team WHERE name = 'ANN'", "WITH d AS (DELETE FROM team WHERE name = 'ANN') SELECT 1"} {
				ctx, x := y.global()
				if err := y.transact(ctx, y.split(setTeam+statement)...); c.refused {
					require.ErrorIs(t, err, sqlparse.ErrUnsupported)
					require.ErrorContains(t, err, "row-level security")
				} else {
					require.NoError(t, err)
					require.NotEqual(t, before, y.dump(allDocs))
					y.tc.rollback(x)
				}
				require.Equal(t, before, y.dump(allDocs))
			}
		})
	}
}
