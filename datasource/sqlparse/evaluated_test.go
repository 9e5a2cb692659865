package sqlparse_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestEvaluatedCalls(t *testing.T) {
	credit := []sqlparse.Call{{Name: "credit"}}
	for sql, want := range map[string][]sqlparse.Call{
		"SELECT credit(1)": credit, "SELECT `credit` (1)": credit, "SELECT credit -- and\n(1)": credit, "SELECT credit/**/(1)": credit,
		"SET @n = credit(1)": credit, "SELECT 1; DO credit(1);": credit, "SELECT shop.count(1)": {{Schema: "shop", Name: "count"}},
		"SELECT 'credit(1)'": nil, "EXPLAIN SELECT credit(1)": nil,
		"CREATE PROCEDURE p() BEGIN SELECT 1; SELECT credit(1); END": nil,
	} {
		assert.Equal(t, want, sqlparse.EvaluatedCalls(schema.MySQL, sql), sql)
	}
}

func TestAPlainQueryIsNotScannedForCalls(t *testing.T) {
	const query = "SELECT COUNT(*), max(n) FROM stock WHERE id IN (?, ?) AND ((n + 1) * (n - 1) > 0 OR n = (SELECT 1))"
	assert.Zero(t, testing.AllocsPerRun(10, func() { sqlparse.EvaluatedCalls(schema.MySQL, query) }))
}
