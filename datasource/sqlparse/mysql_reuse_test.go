package sqlparse_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestIsReusable(t *testing.T) {
	for sql, want := range map[string]bool{
		"UPDATE t SET n = n - ?, at = NOW(6) WHERE (id = ?) AND (kind IN (?, ?))":                     true,
		"INSERT INTO `shop`.`t` (`a`, b) VALUES (?, ?), (?, ?) ON DUPLICATE KEY UPDATE b = VALUES(b)": true,
		"SELECT UNIX_TIMESTAMP(at) FROM t WHERE (code = ?) FOR UPDATE":                                true,
		"UPDATE t SET a = COALESCE(b, CONCAT((?), 'x'))":                                              false,
		"insert t(a) values(?)": true,
		"UPDATE t SET `interval` = ?, note = 'f(x), in case' -- g(": true,
		"UPDATE t SET doc = json_object ('a', ?)":                   false,
		"UPDATE t SET doc = `json_array`(?)":                        false,
		"UPDATE t SET a = CONCAT(COALESCE(?, b), 'x')":              false,
		"UPDATE t SET a = ? + interval 1 day":                       false,
		"UPDATE t SET a = b MOD ?":                                  false,
		"UPDATE t SET a = CASE WHEN b THEN ? END":                   false,
		"INSERT INTO t SELECT ? UNION SELECT day FROM u":            false,
		"UPDATE t SET a = /*! JSON_ARRAY */ (?)":                    false,
		`UPDATE t SET a = '\', b = JSON_ARRAY(?) -- ' WHERE id = 1`: false,
		"UPDATE t SET a = 'unfinished":                              false,
	} {
		assert.Equal(t, want, sqlparse.IsReusable(sql), sql)
	}
}
