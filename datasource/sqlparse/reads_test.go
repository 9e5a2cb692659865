package sqlparse_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Parse leaves most of a query's syntax for the server to check, so ReadsOf also receives malformed queries. It must
// not panic on them.
func TestReadsOfDamagedStatements(t *testing.T) {
	for _, text := range []string{
		"WITH RECURSIVE x ( a ) AS ( SELECT a FROM s . t AS u WHERE a IN ( 1 , 2 ) ) SELECT count ( * ) FROM ( x JOIN ONLY t ON a ) , LATERAL f ( 1 ) WHERE id = 1 FOR SHARE LIMIT 1",
		"INSERT INTO t SELECT ( TABLE u ) FROM v USE INDEX ( i ) WHERE a IN w ON CONFLICT DO NOTHING",
		"UPDATE t , u SET a = ( SELECT 1 FROM v ) FROM w USING x WHERE a",
		"UPDATE t SET t . a = COALESCE ( t . a , 0 ) + 1 , ( b , c ) = CASE WHEN b THEN CONCAT ( b ) END , d = d ON DUPLICATE KEY UPDATE a = NOT a",
	} {
		words := strings.Fields(text)
		for from := 1; from <= len(words); from++ {
			for to := from; to <= len(words); to++ {
				damaged := strings.Join(words[:from], " ") + " " + strings.Join(words[to:], " ")
				for _, d := range []schema.Dialect{schema.MySQL, schema.PostgreSQL, schema.SQLite} {
					for _, kind := range []sqlparse.Kind{sqlparse.Read, sqlparse.Update} {
						require.NotPanics(t, func() { _, _ = sqlparse.ReadsOf(d, 0, damaged, kind) }, damaged)
					}
				}
			}
		}
	}
}
