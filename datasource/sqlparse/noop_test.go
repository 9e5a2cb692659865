package sqlparse_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestAssignsNothing(t *testing.T) {
	for text, want := range map[string]bool{
		"UPDATE t SET n = n":                             true,
		`update t set "n"="n", m = m WHERE id = $1;`:     true,
		"UPDATE t SET n = n RETURNING n":                 true,
		"UPDATE t SET n = n + 1":                         false,
		"UPDATE t SET n = m":                             false,
		"UPDATE t SET n = n, m = 1":                      false,
		"UPDATE t SET b = b IS NULL":                     false,
		"UPDATE t SET n = n.m FROM n":                    false,
		"UPDATE t SET n =":                               false,
		"UPDATE t":                                       false,
		"INSERT INTO t VALUES (1) ON CONFLICT SET n = n": false,
	} {
		assert.Equal(t, want, sqlparse.AssignsNothing(schema.PostgreSQL, text), text)
	}
}
