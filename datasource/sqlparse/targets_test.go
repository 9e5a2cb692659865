package sqlparse_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestWrittenTables(t *testing.T) {
	// In the expected results, "?" means that the statement may also write other, unknown tables.
	for dialect, cases := range map[schema.Dialect][][2]string{
		schema.MySQL: {
			{"SELECT * FROM a FOR UPDATE", ""},
			{"INSERT IGNORE INTO `a` SELECT * FROM b ON DUPLICATE KEY UPDATE n = 1", "a"},
			{`/* b */ REPLACE shop.a VALUES ('it\'s')`, "shop.a"},
			{"UPDATE b a SET n = 1; DELETE FROM c WHERE n = 1; TRUNCATE TABLE d;", "b c d"},
			{`UPDATE a SET s = '\'; DELETE FROM b; -- '`, "a b"},
			{"UPDATE a, b SET b.n = 1", "?"},
			{"UPDATE a JOIN b SET b.n = 1", "?"},
			{"UPDATE a /*!, b */ SET n = 1", "?"},
			{"DELETE a FROM b a", "?"},
			{"DELETE FROM a USING b a", "?"},
			{"DELETE FROM a, b USING a JOIN b", "?"},
			{"DELETE FROM a.*, b.* USING a JOIN b", "?"},
			{"DELETE FROM a; CALL a()", "a ?"},
			{"UPDATE a SET s = '", "?"},
		},
		schema.PostgreSQL: {
			{`UPDATE ONLY "public"."a" AS x SET n = b.n FROM b`, "public.a"},
			{"DELETE FROM a USING b", "a"},
			{"WITH x AS (DELETE FROM b RETURNING *) INSERT INTO a TABLE x ON CONFLICT (id) DO UPDATE SET n = 1", "b a"},
			{"TRUNCATE a, b", "?"},
			{"TRUNCATE a CASCADE", "?"},
			{"DO $$ BEGIN DELETE FROM a; END $$", "?"},
		},
		schema.SQLite: {{"INSERT OR REPLACE INTO [a] VALUES (1)", "a"}},
	} {
		for _, c := range cases {
			tables, complete := sqlparse.WrittenTables(dialect, c[0])
			if !complete {
				tables = append(tables, "?")
			}
			slices.Sort(tables)
			assert.ElementsMatch(t, strings.Fields(c[1]), slices.Compact(tables), c[0])
		}
	}
}
