package datasource_test

import (
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// execAndReadBody runs a statement in a local transaction, and returns the note's body after the statement.
func (n *notes) execAndReadBody(statement string, args ...any) (body string) {
	n.local(func(tx *sql.Tx) {
		_, err := tx.Exec(statement, args...)
		require.NoError(n.t, err)
		body = valueOf(n.t, tx, "SELECT body FROM note WHERE id = 1")
	})
	return body
}

func (n *notes) prepares() int { return sessionStatus(n.t, n.db, "Com_prepare_sql") }

func TestStatementsStayPrepared(t *testing.T) {
	const update = "UPDATE note SET body = CONCAT(?, ' ', ?, ' ', ?) WHERE id = 1"
	onNotes(t, "", func(t *testing.T, n *notes) {
		n.execAndReadBody(update, "订单", "0.10", time.Now())
		before := n.prepares()
		require.Positive(t, before)
		assert.Equal(t, `it's\ 1.25 2001-02-03 04:05:06`, n.execAndReadBody(update, `it's\`, "1.25", time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC)))
		assert.Equal(t, before, n.prepares())

		const debit = "UPDATE note SET body = 100.00 - ? WHERE id = 1"
		n.execAndReadBody(debit, "0.10")
		before = n.prepares()
		assert.Regexp(t, `^87\.750*$`, n.execAndReadBody(debit, "12.25"))
		assert.Equal(t, before, n.prepares())

		for round := range 2 {
			for i := range 40 {
				assert.Equal(t, fmt.Sprint("订", i), n.execAndReadBody(fmt.Sprintf("UPDATE note SET body = CONCAT(?, %d) WHERE id = 1", i), "订"), round)
			}
		}
		kept := 0
		for i := range 40 {
			if _, err := n.db.Exec(fmt.Sprint("DEALLOCATE PREPARE qiao_kept_", i)); err == nil {
				kept++
			}
		}
		assert.GreaterOrEqual(t, kept, 8)
		assert.LessOrEqual(t, kept, 32)
	})
}

func TestAKeptStatementMeansWhatANewOneWould(t *testing.T) {
	onNotes(t, "", func(t *testing.T, n *notes) {
		const either = "UPDATE note SET body = (? || ?) WHERE id = 1"
		assert.Equal(t, "1", n.execAndReadBody(either, "1", "2"))
		n.set("sql_mode = 'PIPES_AS_CONCAT'")
		for range 2 {
			assert.Equal(t, "12", n.execAndReadBody(either, "1", "2"))
		}

		const sum = "UPDATE note SET body = ? + 9007199254740993 WHERE id = 1"
		n.execAndReadBody(sum, 0.5)
		assert.Equal(t, "9007199254740995", n.execAndReadBody(sum, 2), "an integer after a float")
	})
}

func TestAnArgumentDoesNotAffectLaterExecutions(t *testing.T) {
	const date, dateAndTime = "2026-01-02", "2026-01-02 03:04:05.678"
	onNotes(t, "", func(t *testing.T, n *notes) {
		for _, c := range []struct{ value, earlier, later, want string }{
			{"JSON_OBJECT('name', ?)", "张三"[:5], "张三", `{"name": "张三"}`},
			{"JSON_ARRAY(?)", "张三"[:5], "张三", `["张三"]`},
			{"CONCAT(?, '!')", "张三"[:5], "张三", "张三!"},
			{"? + INTERVAL 1 DAY", dateAndTime, date, "2026-01-03"},
			{"COALESCE(?, CURRENT_DATE)", dateAndTime, date, date},
			{"CASE WHEN id = 1 THEN ? ELSE CURRENT_DATE END", dateAndTime, date, date},
		} {
			update := "UPDATE note SET body = " + c.value + " WHERE id = 1"
			n.local(func(tx *sql.Tx) { _, _ = tx.Exec(update, c.earlier) }) // some servers reject invalid UTF-8
			assert.Equal(t, c.want, n.execAndReadBody(update, c.later), c.value)
		}
	})
}

// In arithmetic, MySQL remembers the type that it has inferred from a string argument. That type must not affect later
// executions of the statement.
func TestAnOperandDoesNotAffectLaterExecutions(t *testing.T) {
	operands := []any{
		"5", "0", "007", "-7", "-0", "1.5", "3.0", "-12345678.123456", "1e3", "123456789012.5", "18446744073709551616", []byte("2.50"),
		"20260102", "2026-01-02", "2026-01-02 03:04:05", "20260102030405", time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
	}
	onNotes(t, "", func(t *testing.T, n *notes) {
		for _, value := range []string{"id - ?", "( ? ) * id", "? MOD 7", "DATE '2026-01-05' - ?", "/* ? */ id + ?"} {
			// The SELECT and the UPDATE take different code paths, and each path has its own statement cache.
			outcome := func(tx *sql.Tx, operand any) string {
				var selected string
				require.NoError(t, tx.QueryRow("SELECT "+value+" FROM note WHERE id = 1", operand).Scan(&selected))
				if _, err := tx.Exec("UPDATE note SET body = "+value+" WHERE id = 1", operand); err != nil {
					return selected + ", which strict mode does not store"
				}
				return selected + ", stored as " + valueOf(t, tx, "SELECT body FROM note WHERE id = 1")
			}
			for _, later := range operands {
				plain, err := n.plain.Begin()
				require.NoError(t, err)
				want := outcome(plain, later)
				require.NoError(t, plain.Rollback())
				n.local(func(tx *sql.Tx) {
					for _, earlier := range operands {
						outcome(tx, earlier)
						assert.Equal(t, want, outcome(tx, later), "%s with %s after %s", value, later, earlier)
					}
				})
			}
		}
	})
}

func TestAKeptStatementMayBeGone(t *testing.T) {
	onNotes(t, "", func(t *testing.T, n *notes) {
		n.execAndReadBody(updateNote, "订")
		_, err := n.db.Exec("DEALLOCATE PREPARE qiao_kept_0")
		require.NoError(t, err)
		for _, body := range []string{"单", "货"} {
			assert.Equal(t, body, n.execAndReadBody(updateNote, body))
		}
	})
}
