package sqlparse_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestFacts(t *testing.T) {
	type facts = sqlparse.Facts
	type lock = sqlparse.Lock
	all := []schema.Dialect{schema.MySQL, schema.PostgreSQL, schema.SQLite}
	servers := all[:2]
	mysql := all[:1]
	postgres := all[1:2]
	sqlite := all[2:]
	for _, c := range []struct {
		dialects []schema.Dialect
		sql      string
		want     facts
	}{
		{all, "DELETE FROM cart", facts{}},
		{all, "DELETE FROM cart WHERE uid = 7 AND selected", facts{Conjuncts: 2}},
		{all, "UPDATE t SET a = 'x := (SELECT last_insert_id() FOR UPDATE)' WHERE b = 'this and that' /* AND */", facts{Conjuncts: 1}},
		{all, "DELETE FROM t WHERE (a = 1 AND (b BETWEEN 1 AND 2)) AND (c OR d AND e)", facts{Conjuncts: 3}},
		{all, "UPDATE t SET a = (SELECT count(*) FROM u WHERE b AND c) WHERE id = 1", facts{HasSubquery: true, Conjuncts: 1}},
		{all, "DELETE FROM t WHERE id IN (SELECT id FROM u)", facts{HasSubquery: true, WhereHasSubquery: true, Conjuncts: 1}},
		{all, "INSERT INTO t (a) SELECT a FROM u", facts{HasSubquery: true}},
		{all, "UPDATE t SET a = 1 WHERE b > 4 / c", facts{WhereDivides: true, Conjuncts: 1}},
		{all, "INSERT INTO t (a) VALUES (1)", facts{}},
		{all, "SELECT a FROM t FOR UPDATE NOWAIT", facts{Lock: lock{Strength: sqlparse.ForUpdate, Wait: sqlparse.NoWait}}},
		{all, "SELECT a FROM t FOR UPDATE SKIP LOCKED", facts{Lock: lock{Strength: sqlparse.ForUpdate, Wait: sqlparse.SkipLocked}}},
		{servers, "SELECT a FROM shares, skip, nowait_list FOR UPDATE OF shares, skip, nowait_list", facts{Lock: lock{Strength: sqlparse.ForUpdate}}},
		{servers, "SELECT a FROM t FOR SHARE", facts{Lock: lock{Strength: sqlparse.ForShare}}},
		{servers, "SELECT (SELECT a FROM t FOR SHARE)", facts{NestedLock: true, HasSubquery: true}},
		{mysql, "SELECT a FROM t LOCK IN SHARE MODE", facts{Lock: lock{Strength: sqlparse.ForShare}}},
		{mysql, "SELECT a FROM t FOR UPDATE WAIT 3", facts{Lock: lock{Strength: sqlparse.ForUpdate}}},
		{mysql, "UPDATE t SET a = @a := a + 1", facts{ChangesSession: true}},
		{mysql, "UPDATE t SET a = LAST_INSERT_ID(a + 1)", facts{UsesInsertID: true}},
		{mysql, "INSERT INTO t VALUES (@@last_insert_id)", facts{UsesInsertID: true}},
		{mysql, "SET @@SESSION.`SQL_MODE` = ''", facts{SetsSQLMode: true}},
		{mysql, "SHOW VARIABLES LIKE 'sql_mode'", facts{}},
		{postgres, "SELECT a FROM t FOR NO KEY UPDATE OF t NOWAIT", facts{Lock: lock{Strength: sqlparse.ForNoKeyUpdate, Wait: sqlparse.NoWait}}},
		{postgres, "SELECT a FROM t FOR KEY SHARE", facts{Lock: lock{Strength: sqlparse.ForKeyShare}}},
		{postgres, "UPDATE t SET a = make_interval(days := t.select)", facts{}},
		{postgres, "(SELECT 1 INTO TEMP u)", facts{HasSubquery: true, ChangesSession: true}},
		{postgres, "DELETE FROM t WHERE id IN (TABLE u)", facts{HasSubquery: true, WhereHasSubquery: true, Conjuncts: 1}},
		{postgres, "WITH d AS (DELETE FROM u RETURNING id) UPDATE t SET a = 1", facts{HasSubquery: true}},
		{postgres, "DELETE FROM t RETURNING t.id, u.*", facts{Returned: []string{"id", "*"}}},
		{sqlite, "DELETE FROM t WHERE id IN u", facts{HasSubquery: true, WhereHasSubquery: true, Conjuncts: 1}},
	} {
		for _, d := range c.dialects {
			st, err := parse(d, c.sql)
			require.NoError(t, err, "%v: %s", d, c.sql)
			assert.Equal(t, c.want, st.Facts, "%v: %s", d, c.sql)
		}
	}
}

func TestWithoutLocks(t *testing.T) {
	for query, want := range map[string]string{
		"SELECT a FROM t WHERE b = 'for update'":                             "SELECT a FROM t WHERE b = 'for update'",
		"SELECT a FROM t, u FOR UPDATE OF s.t, u SKIP LOCKED LIMIT 1":        "SELECT a FROM t, u  LIMIT 1",
		"SELECT (/*M! ( */ SELECT a FROM t LOCK IN SHARE MODE /*M! ) */), 1": "SELECT (/*M! ( */ SELECT a FROM t  /*M! ) */), 1",
	} {
		got, err := sqlparse.WithoutLocks(schema.MySQL, 0, query)
		require.NoError(t, err)
		assert.Equal(t, want, got)
	}
}

func TestWithLimit(t *testing.T) {
	for query, want := range map[string]string{
		"SELECT a FROM (SELECT a FROM t LIMIT 1) u LOCK IN SHARE MODE": "SELECT a FROM (SELECT a FROM t LIMIT 1) u LIMIT 9 LOCK IN SHARE MODE",
		"(SELECT 1) UNION (SELECT 2)":                                  "(SELECT 1) UNION (SELECT 2) LIMIT 9",
		"SELECT a FROM t LIMIT ? FOR UPDATE":                           "SELECT a FROM t LIMIT ? FOR UPDATE",
		"(SELECT a FROM t LIMIT 1)":                                    "(SELECT a FROM t LIMIT 1)",
	} {
		got, err := sqlparse.WithLimit(schema.MySQL, 0, query, " LIMIT 9")
		require.NoError(t, err)
		assert.Equal(t, want, got)
	}
}

func TestWithHint(t *testing.T) {
	for query, want := range map[string]string{
		"(SELECT 1) UNION (SELECT 2)":          "(SELECT /*+ H */ 1) UNION (SELECT 2)",
		"select /*+ OWN */ 1":                  "select /*+ H  OWN */ 1",
		"WITH c AS (SELECT 1) SELECT * FROM c": "WITH c AS (SELECT 1) SELECT /*+ H */ * FROM c",
		"INSERT INTO t SELECT 1":               "INSERT INTO t SELECT 1",
	} {
		assert.Equal(t, want, sqlparse.WithHint(0, query, "H"))
	}
}
