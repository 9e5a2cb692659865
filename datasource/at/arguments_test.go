package at_test

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	textArguments = []any{
		"", "plain", "A ", `it's "?"; -- `, `\`, `a\'b\\n\`, "nul\x00\x1a\n", "订单", `中\'文`, "😀",
		"\xbf', n = 9 -- ", "\xbf\\', n = 9 -- ", "\x95\\", "\x81\x30'", "\xe9",
		[]byte{}, []byte(nil), []byte("12"), []byte("\xff\x00\\'\xfe"), json.RawMessage(`{"a": "\"é"}`),
	}
	otherArguments = []any{
		nil, true, false, 0, 1, -7, 20240229, math.MaxInt64, math.MinInt64, uint64(3), uint64(math.MaxUint64),
		0.1, 2.5, -1e-7, 1e300, math.Copysign(0, -1),
		"0.1", "2.5", "12345678901234567.89", "9007199254740993", "1e2", "1x", sql.NullString{String: "19.995", Valid: true}, "10:00:00",
		time.Time{}, time.Date(2024, 2, 29, 0, 0, 0, 0, time.UTC), time.Date(2024, 2, 29, 23, 59, 59, 999_999_600, time.UTC),
		time.Date(10000, 1, 2, 0, 0, 0, 0, time.UTC),
	}
	textUses = []string{
		"UPDATE v SET s = ? WHERE id = 1", "UPDATE v SET b = ? WHERE id = 1 -- bytes", "UPDATE v SET l = ? WHERE id = 1;",
		"UPDATE v SET n = 5 WHERE s = ?", "DELETE FROM v WHERE id = 1 AND l <> ?", "INSERT INTO v (id, s) VALUES (2, ?)",
		"UPDATE v SET s = CONCAT(s, '?;', ?) WHERE id = 1", "UPDATE v SET j = ? WHERE id = 1",
	}
	otherUses = []string{
		"UPDATE v SET d = d + ? WHERE id = 1", "UPDATE v SET d = ? / 3 WHERE id = 1", "UPDATE v SET n = ? WHERE id = 1",
		"UPDATE v SET n = n-? WHERE id = 1", "UPDATE v SET u = u + ? WHERE id = 1", "UPDATE v SET s = ? - 10 WHERE id = 1",
		"UPDATE v SET f = ? WHERE id = 1", "UPDATE v SET t = ? WHERE id = 1", "UPDATE v SET e = ? WHERE id = 1", "UPDATE v SET m = ? WHERE id = 1",
		"UPDATE v SET n = 5 WHERE id = 1 AND d >= ?", "UPDATE v SET n = 5 WHERE id = 1 AND u >= ?", "UPDATE v SET n = 5 WHERE id = 1 AND t >= ?",
		"UPDATE v SET n = 1 WHERE id = ?", "UPDATE v SET s = COALESCE(?, d) WHERE id = 1",
	}
)

// sameError maps the error number with which MySQL rejects a value in the query for a before image to the number that
// the statement itself would get. The two cases are a text that cannot be converted, and an invalid date.
var sameError = map[uint16]uint16{1267: 3988, 1525: 1292}

// outcomeOf runs a statement in a transaction that it rolls back, and describes its result and the table.
func outcomeOf(ctx context.Context, t *testing.T, db *sql.DB, prepare bool, statement string, arg any) string {
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	var result sql.Result
	if prepare {
		s, failure := tx.PrepareContext(ctx, statement)
		require.NoError(t, failure)
		result, err = s.ExecContext(ctx, arg)
	} else {
		result, err = tx.ExecContext(ctx, statement, arg)
	}
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return fmt.Sprint("error ", cmp.Or(sameError[e.Number], e.Number))
	} else if err != nil {
		return "an error of the driver"
	}
	var rows sql.NullString
	require.NoError(t, tx.QueryRowContext(ctx,
		"SELECT GROUP_CONCAT(CONCAT_WS('|', id, HEX(s), HEX(l), HEX(b), HEX(j), n, u, d, f, t, e, m + 0) ORDER BY id) FROM v").Scan(&rows))
	return summary(t, result) + " " + rows.String
}

func summary(t *testing.T, result sql.Result) string {
	count, err := result.RowsAffected()
	require.NoError(t, err)
	id, err := result.LastInsertId()
	require.NoError(t, err)
	return fmt.Sprintf("%d rows, id %d", count, id)
}

// A statement that is sent together with its image queries is part of a multi-statement text, so AT binds its arguments
// itself. They must keep their meaning. Without -long, each session runs only some of the cases.
func TestArgumentsMeanWhatTheyDoOnTheBareDriver(t *testing.T) {
	ddl := []string{
		"CREATE TABLE v (id INT PRIMARY KEY, s VARCHAR(99) COLLATE utf8mb4_unicode_ci UNIQUE, l VARCHAR(99) CHARSET latin1, b VARBINARY(99), " +
			"j JSON, n BIGINT, u BIGINT UNSIGNED, d DECIMAL(40, 20), f DOUBLE, t DATETIME(6), e ENUM('2.5', 'plain'), m BIT(16))",
		"INSERT INTO v (id, s, l, n, u, d, t) VALUES (1, 'a', 'a', 1, 9007199254740992, 12345678901234567.88, '2024-02-29')",
	}
	sessions := []string{
		"NAMES utf8mb4, sql_mode = DEFAULT", "NAMES utf8mb4, sql_mode = ''", "NAMES utf8mb4, sql_mode = 'NO_BACKSLASH_ESCAPES,ANSI_QUOTES'",
		"NAMES gbk, sql_mode = DEFAULT", "NAMES gbk, sql_mode = 'NO_BACKSLASH_ESCAPES'", "NAMES sjis, sql_mode = ''", "NAMES big5", "NAMES latin1",
		"NAMES binary", "NAMES gbk, character_set_connection = utf8mb4",
	}
	for name, dsn := range map[string]func(*mysql.Config){
		"default": nil,
		"times": func(c *mysql.Config) {
			c.ParseTime, c.ClientFoundRows, c.Loc = true, true, time.FixedZone("east", 8*3600)
			assert.NoError(t, c.Apply(mysql.TimeTruncate(time.Microsecond)))
		},
		"interpolated": func(c *mysql.Config) { c.InterpolateParams = true },
		"prepared":     func(c *mysql.Config) { c.InterpolateParams = true },
	} {
		t.Run(name, func(t *testing.T) {
			onMySQL(t, settings{dsn: dsn}, ddl, func(t *testing.T, e *env) {
				sessions := slices.Clone(sessions)
				if name == "times" || name == "prepared" {
					sessions = sessions[:1]
				} else if strings.Contains(e.dump("SELECT VERSION()"), "MariaDB") {
					sessions = append(sessions, "NAMES utf8mb4, sql_mode = 'EMPTY_STRING_IS_NULL'", "sql_mode = 'ORACLE'")
				} else {
					sessions = append(sessions, "NAMES gb18030")
				}
				e.db.SetMaxOpenConns(1)
				e.plain.SetMaxOpenConns(1)
				ctx, _ := e.global()
				for i, session := range sessions {
					e.run("SET " + session)
					e.exec(t.Context(), "SET "+session)
					uses := textUses
					args := textArguments
					if i < 2 {
						uses, args = slices.Concat(uses, otherUses), slices.Concat(args, otherArguments)
					}
					for j, use := range uses {
						for k, arg := range args {
							if *long || (i+j+k)%len(textUses) == 0 {
								assert.Equal(t, outcomeOf(t.Context(), t, e.plain, name == "prepared", use, arg),
									outcomeOf(ctx, t, e.db, name == "prepared", use, arg), "SET %s; %s with %#v", session, use, arg)
							}
						}
					}
				}
			})
		})
	}
}
