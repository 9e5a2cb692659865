package sqlparse_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestWrites(t *testing.T) {
	for text, want := range map[string]bool{
		"-- name: Add :exec\ninsert into t values (1)":            true,
		"SELECT 1; DELETE FROM t":                                 true,
		"WITH d AS (DELETE FROM t RETURNING *) SELECT * FROM d":   true,
		"UPDATE /*!50000 IGNORE */ t SET n = 1":                   true,
		"CREATE TEMPORARY TABLE u (n INT); UPDATE t SET n = 1":    true,
		"DO $$ BEGIN UPDATE t SET n = 1; END $$":                  true,
		"EXPLAIN (ANALYZE) DELETE FROM t":                         true,
		"SET STATEMENT max_statement_time=9 FOR DELETE FROM t":    true,
		"EXPLAIN DELETE FROM t":                                   false,
		"CALL pay(1)":                                             true,
		"WITH d AS (SELECT 'delete') SELECT * FROM d FOR UPDATE":  false,
		"SELECT REPLACE(a, 'b', 'c') FROM t FOR UPDATE":           false,
		"ALTER TABLE t ADD u INT REFERENCES u ON DELETE CASCADE":  false,
		"CREATE PROCEDURE p() BEGIN SELECT 1; DELETE FROM t; END": false,
		"SAVEPOINT a": false,
	} {
		for _, d := range []schema.Dialect{schema.MySQL, schema.PostgreSQL} {
			assert.Equal(t, want, sqlparse.Writes(d, text), text)
		}
	}
}
