package meta_test

import (
	"context"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// scanCounter counts the queries for the foreign keys that refer to a table, which scan the whole catalogue.
type scanCounter struct {
	meta.Queryer
	scans int
}

var scansCatalogue = regexp.MustCompile(`WHERE referenced_table_|confdeltype|pragma_foreign_key_list\(m`)

func (c *scanCounter) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	if scansCatalogue.MatchString(query) {
		c.scans++
	}
	return c.Queryer.Query(ctx, query, args...)
}

func TestASurveyScansTheCatalogueOnce(t *testing.T) {
	ddl := []string{
		"CREATE TABLE a (id INT PRIMARY KEY)",
		"CREATE TABLE b (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES a (id) ON DELETE CASCADE)",
		"CREATE TABLE c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES a (id), FOREIGN KEY (id) REFERENCES b (id))",
	}
	check := func(t *testing.T, d schema.Dialect, db meta.Queryer) {
		counter := &scanCounter{Queryer: db}
		survey := meta.Survey(counter)
		for _, name := range []string{"a", "b", "c"} {
			want, err := meta.New(d).Table(t.Context(), db, "", name)
			require.NoError(t, err)
			got, err := meta.New(d).Table(t.Context(), survey, "", name)
			require.NoError(t, err)
			require.Equal(t, want.References, got.References)
			require.Equal(t, want.Hazards, got.Hazards)
		}
		require.Equal(t, 1, counter.scans)
	}
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) { check(t, schema.MySQL, openMySQL(t, server, ddl...)) })
	check(t, schema.PostgreSQL, openPostgres(t, ddl...))
	check(t, schema.SQLite, openSQLite(t, append(ddl, "CREATE TRIGGER x AFTER UPDATE ON B BEGIN DELETE FROM c; END")...))
}
