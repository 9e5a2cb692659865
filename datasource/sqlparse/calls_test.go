package sqlparse

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
)

func TestCalls(t *testing.T) {
	for query, want := range map[string][]Call{
		"SELECT count(*), Take(5) FROM t WHERE id IN (1, 2)":                    {{Name: "take"}},
		`SELECT shop."Take"(give(1))`:                                           {{Schema: "shop", Name: "Take"}, {Name: "give"}},
		"SELECT shop.update(5)":                                                 {{Schema: "shop", Name: "update"}},
		"INSERT INTO take (a, b) VALUES (give(1), 2)":                           {{Name: "give"}},
		"INSERT INTO shop.take (a) SELECT * FROM rows_of(1) AS x(a)":            {{Name: "rows_of"}},
		"WITH gone AS (DELETE FROM t RETURNING id) SELECT take(id) FROM gone":   {{Name: "take"}},
		"UPDATE t SET a = 'take(1)' /* take(2) */ WHERE (a, b) IN ((1, 2))":     nil,
		"SELECT * FROM t WHERE a = any($1) AND b = coalesce(c, now()) LIMIT $2": nil,
	} {
		st, err := Parse(schema.PostgreSQL, query)
		require.NoError(t, err, query)
		assert.Equal(t, want, st.Calls, query)
	}
}

func TestBodiesOfFunctions(t *testing.T) {
	for body, writes := range map[string]bool{
		"BEGIN RETURN x + 1; END":                                           false,
		"SELECT replace(name, 'UPDATE', '') FROM t FOR UPDATE":              false,
		"SELECT t.delete, insert(a, 1, 2, b) FROM t FOR NO KEY UPDATE":      false,
		"-- no DELETE here\nBEGIN PERFORM 1; END":                           false,
		"BEGIN IF x > 0 THEN DELETE FROM t; END IF; RETURN 1; END":          true,
		"WITH x AS (INSERT INTO t VALUES (1) RETURNING id) SELECT * FROM x": true,
		"BEGIN EXECUTE format('SELECT 1'); END":                             true,
		"a text that 'does not end":                                         true,
	} {
		got, _ := Body(schema.PostgreSQL, body)
		assert.Equal(t, writes, got, body)
	}
	_, calls := Body(schema.MySQL, "RETURN shop.give(`take`(x))")
	assert.Equal(t, []Call{{Schema: "shop", Name: "give"}, {Name: "take"}}, calls)
}
