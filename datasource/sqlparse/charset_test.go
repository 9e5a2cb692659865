package sqlparse_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/sqlparse/tidb"
)

func TestSplitInEachCharacterSet(t *testing.T) {
	for _, c := range []struct {
		session, literal string
		statements       int
	}{
		{"gbk", "\x81\\", 2}, {"gb18030", "\x81\x30\x81\x30\xfe\\", 2}, {"big5", "\xb3\\", 2}, {"sjis", "\x95\\", 2}, {"cp932", "\xfa\\", 2},
		{"utf8mb4", "丁\\", 1}, {"big5", "\x81\\", 1}, {"sjis", "\xb3\\", 1},
		{"gbk", "\x81\x81\\", 1}, // the two bytes are a complete character, so the backslash is an escape
		{"gbk", "\\\x81\\", 1},   // the first backslash escapes the lead byte, so the second backslash is an escape too
		{"ANSI_QUOTES,gbk", "\x81", 2},
	} {
		texts, err := sqlparse.Split(schema.MySQL, sqlparse.ModeOf(c.session), "SELECT '"+c.literal+"'; COMMIT -- '")
		require.NoError(t, err)
		assert.Len(t, texts, c.statements, "%q in %s", c.literal, c.session)
	}
}

func TestADoubleByteLiteralKeepsItsBytes(t *testing.T) {
	const insert = "INSERT INTO t VALUES ('\xd5\\', (SELECT 1 AS `\xd5``), ?)"
	for _, session := range []string{"gbk", "NO_BACKSLASH_ESCAPES,gbk"} {
		st, err := tidb.Parser{}.Parse(insert, sqlparse.ModeOf(session))
		require.NoError(t, err, session)
		assert.Equal(t, "\xd5\\", st.Rows[0][0].Literal, session)
		assert.Equal(t, sqlparse.ValueParam, st.Rows[0][2].Kind, session)
		tables, _, err := tidb.Parser{}.Names(insert, sqlparse.ModeOf(session))
		require.NoError(t, err, session)
		assert.Equal(t, []string{"t"}, tables, session)
	}
}

func TestAChangeOfTheCharacterSetWithinAText(t *testing.T) {
	for first, refused := range map[string]bool{
		"SET NAMES gbk": true, "SET CHARACTER SET 'sjis'": true, "SET @a = 1, @@session.character_set_client := 'gbk'": true,
		"SET NAMES DEFAULT": true, "SET character_set_client = @saved": true,
		"SET NAMES utf8mb4": false, "SET @names = 1": false, "SET @a = CHAR(1)": false, "SET @a = CAST(1 AS CHAR) + 1": false, "SELECT names FROM t": false,
	} {
		_, err := sqlparse.Split(schema.MySQL, 0, first+"; SELECT '丁\\n'")
		assert.Equal(t, refused, err != nil, "%s: %v", first, err)
		_, err = sqlparse.Split(schema.MySQL, 0, first+"; SELECT '丁'")
		assert.NoError(t, err, first)
	}
}
