package at_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
)

// A writing function that the schema calls may be an intended sequence, so AT lets it run. Open and Explain warn that
// its writes are not rolled back.
func TestFunctionsThatTheSchemaCallsAreNamed(t *testing.T) {
	ddl := []string{"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 100)"}
	check := func(t *testing.T, e *env, callers map[string]string, more ...string) {
		for _, create := range append(functionDDL(e.dialect), more...) {
			e.run(create)
		}
		e.run("CREATE VIEW charged AS SELECT charge(1) AS n")
		e.run("CREATE VIEW fees AS SELECT fee(1) AS n")
		callers["SELECT * FROM charged"] = "view charged"
		var log strings.Builder
		e.reopen(settings{asWritten: true, config: func(c *at.Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) }})
		assert.NotContains(t, log.String(), "function fee")
		notes := func(statement string) string {
			explained, err := at.Explain(t.Context(), e.inner, at.Config{Dialect: e.dialect}, statement)
			require.NoError(t, err)
			require.Empty(t, explained.Refusal)
			return strings.Join(explained.Notes, "\n")
		}
		for statement, caller := range callers {
			assert.Contains(t, log.String(), caller)
			assert.Contains(t, notes(statement), caller)
		}
		assert.Empty(t, notes("SELECT * FROM fees"))
	}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) { check(t, e, map[string]string{}) })
	t.Run("PostgreSQL", func(t *testing.T) {
		check(t, onPostgres(t, settings{asWritten: true}, ddl...), map[string]string{
			"INSERT INTO invoice (id) VALUES (1)": "default value for column no of table invoice",
			"INSERT INTO receipt (id) VALUES (1)": "type numbered",
			"UPDATE checked SET n = 1":            "constraint paid on table checked",
			"SELECT looks_stable()":               "function looks_stable()",
		},
			"CREATE TABLE invoice (id INT PRIMARY KEY, no INT DEFAULT charge(1), fee INT DEFAULT fee(1))",
			"CREATE DOMAIN numbered AS INT DEFAULT spend(1)", "CREATE TABLE receipt (id INT PRIMARY KEY, no numbered)",
			"CREATE TABLE checked (id INT PRIMARY KEY, n INT CONSTRAINT paid CHECK (spend(n) > 0))",
			"CREATE FUNCTION looks_stable() RETURNS INT STABLE LANGUAGE sql AS 'SELECT spend(1)'")
	})
}
