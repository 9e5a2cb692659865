package meta_test

import (
	"context"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// batching is a Queryer that supports batches. Like a pipeline, it stops at the first error.
type batching struct{ meta.Queryer }

func (b batching) QueryBatch(ctx context.Context, queries []string, args [][]any) (answers [][][]any, _ error) {
	for i, query := range queries {
		rows, err := b.Query(ctx, query, args[i]...)
		if err != nil {
			return answers, err
		}
		answers = append(answers, rows)
	}
	return answers, nil
}

func TestBatchesReadTheSameTable(t *testing.T) {
	watchEach(t, func(w *watched) {
		w.run(w.child("line"), w.trigger("a"))
		all := w.either("*", "acct, line")
		for _, privileges := range []string{
			"ALL ON " + all, "SELECT, UPDATE ON " + all, "SELECT, INSERT, UPDATE, DELETE ON acct", "SELECT (id, n), UPDATE (n) ON acct",
		} {
			w.as(privileges)
			table, err := meta.New(w.dialect).Lookup(w.Context(), batching{w.db}, "", "", "acct")
			require.NoError(w, err, privileges)
			assert.Equal(w, w.cached(), table, privileges)
		}
	})
}

// If SHOW CREATE TABLE is refused, the substitute indicators are queried after the batch that has read the columns. A
// migration in between must not leave outdated columns in the cache.
func TestAMigrationBetweenABatchAndALateIndicator(t *testing.T) {
	w := newWatched(t, schema.MySQL, "mysql", testenv.MariaDB(t))
	migrated := false
	w.cache.Clear()
	_, err := w.cache.Lookup(t.Context(), batching{queryFunc(func(ctx context.Context, query string, args ...any) ([][]any, error) {
		if strings.HasPrefix(query, "SHOW CREATE") {
			return nil, &mysql.MySQLError{Number: 1142}
		}
		if strings.Contains(query, "QUOTE(column_default)") && !migrated {
			migrated = true
			w.run("ALTER TABLE acct DROP note")
		}
		return w.db.Query(ctx, query, args...)
	})}, "", "", "acct")
	require.NoError(t, err)
	assert.Len(t, w.current(meta.NeedTable).Columns, 2)
}

func TestAViewIsSearchedForForeignKeysOnlyOnce(t *testing.T) {
	w := newWatched(t, schema.MySQL, "mysql", testenv.MariaDB(t))
	scans := 0
	w.run("CREATE VIEW v AS SELECT * FROM acct")
	for range 3 {
		_, err := w.cache.Lookup(t.Context(), batching{queryFunc(func(ctx context.Context, query string, args ...any) ([][]any, error) {
			scans += strings.Count(query, "key_column_usage WHERE referenced_table_")
			return w.db.Query(ctx, query, args...)
		})}, "", "", "v")
		require.ErrorIs(t, err, meta.ErrNotATable)
	}
	assert.Equal(t, 1, scans)
}
