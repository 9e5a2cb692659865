package xa

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Branch names must match Java's byte for byte: XABranchXid on MySQL, and pgjdbc's RecoveredXid on PostgreSQL.
func TestNames(t *testing.T) {
	n := branchName{"127.0.0.1:8091:1", 7}
	assert.Equal(t, "X'3132372e302e302e313a383039313a31',X'2d37',9752", n.text(schema.MySQL))
	assert.Equal(t, "'9752_MTI3LjAuMC4xOjgwOTE6MQ==_LTc='", n.text(schema.PostgreSQL))
	require.NoError(t, n.check())
	require.Error(t, branchName{}.check())
	require.Error(t, branchName{xid: string(make([]byte, 65))}.check())
	for _, gid := range []string{"", "9752", "9752__", "9752_MQ==_", "9752_MQ==_Nw==", "1_MTI3_LTc=", "9752_%_LTc=", "9752_MTI3_%", "9752_MTI3_LTc=_"} {
		_, ok := nameOfGID(gid)
		assert.False(t, ok, gid)
	}
}

func FuzzNameOfGID(f *testing.F) {
	f.Add("9752_MTI3LjAuMC4xOjgwOTE6MQ==_LTc=")
	f.Add("9752_MQ==_LTA3")
	f.Fuzz(func(t *testing.T, gid string) {
		n, ok := nameOfGID(gid)
		if !ok {
			return
		}
		again, ok := nameOfGID(n.gid())
		require.True(t, ok)
		require.Equal(t, n, again)
	})
}

func TestOrigin(t *testing.T) {
	o := origin{Process: "p", Branch: 3, sessionID: sessionID{Session: 12, Server: "h:3306", User: "u@%", Since: 99}}
	read, ok := originOf(o.String())
	require.True(t, ok)
	assert.Equal(t, o, read)
	number, ok := branchNumberIn(o.String(), "p")
	assert.True(t, ok)
	assert.Equal(t, o.Branch, number)
	_, ok = branchNumberIn(o.String(), "q")
	assert.False(t, ok, "another process")
	for _, data := range []string{"", "{}", `{"autoCommit":false}`, `{"qiao-xa":`, `{"qiao-xa":{}}`, `{"qiao-xa":7}`} {
		_, ok := originOf(data)
		assert.False(t, ok, data)
	}
}

func TestOlder(t *testing.T) {
	for version, want := range map[string]bool{
		"10.11.6-MariaDB-0+deb12u1": false, "10.5.0-MariaDB": false, "10.4.30-MariaDB": true, "11.0.2": false, "5.5.68-MariaDB": true, "10": true,
	} {
		assert.Equal(t, want, isOlderVersion(version, "10.5.0"), version)
	}
	assert.False(t, isOlderVersion("8.0.15", "5.7.7"))
	assert.True(t, isOlderVersion("5.7.6-log", "5.7.7"))
}

func TestReads(t *testing.T) {
	for query, want := range map[string]bool{
		"SELECT 1": true, " /* hint */ select a from t": true, "WITH x AS (SELECT 1) SELECT * FROM x": true, "SHOW TABLES": true,
		"SELECT format, forum FROM unlocked": true,
		"SELECT a FROM t FOR UPDATE":         false, "select a from t lock in share mode": false, "SELECT a INTO @x FROM t": false,
		"SELECT a FROM t WHERE b = 1 for\nshare": false, "UPDATE t SET a = 1": false, "INSERT INTO t VALUES (1) RETURNING a": false, "CALL p()": false, "": false,
		"SELECT 1; SELECT 2;": true, "SELECT 1; COMMIT; UPDATE t SET a = 1": false, "SELECT ';COMMIT'": true, `SELECT '\\'; SELECT 1`: true, "SELECT 1; /* ; */": true,
	} {
		assert.Equal(t, want, looksLikeRead(schema.MySQL, 0, query), query)
	}
	const hidden = `SELECT 'a\'; COMMIT; UPDATE t SET a = 1 -- '`
	assert.True(t, looksLikeRead(schema.MySQL, 0, hidden))
	assert.False(t, looksLikeRead(schema.MySQL, sqlparse.PlainBackslashes, hidden))
}

func TestMayWrite(t *testing.T) {
	for query, want := range map[string]bool{
		"SELECT '\xd5\\', spend() -- '": true, // in gbk
		`SELECT 'C:\', spend() -- '`:    true, // with NO_BACKSLASH_ESCAPES
		`SELECT "spend"()`:              true, // with ANSI_QUOTES
		"SELECT 'a":                     true,
		"SELECT 1 /*!, spend() */":      true,
		"SET STATEMENT sql_mode = '' FOR INSERT INTO t VALUES (1)":   true,
		"SET STATEMENT sql_mode = '' FOR SELECT a FROM t FOR UPDATE": false,
		"SELECT '\xd5\\'": false,
		`SELECT a FROM t WHERE b LIKE 'it\'s\_%' AND c = "update"`: false,
	} {
		assert.Equal(t, want, mayWrite(schema.MySQL, query), "%q", query)
	}
}
