package at_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/rm"
)

// Writing an unchanged value still needs the lock. The current value may come from another global transaction, whose
// rollback would undo it.
func TestWritingTheSameValueTakesTheLock(t *testing.T) {
	ddl := []string{"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 100)",
		"CREATE TABLE other (id INT PRIMARY KEY, n INT)", "INSERT INTO other VALUES (1, 5)"}
	onEachDatabase(t, shortLockWaits, ddl, func(t *testing.T, e *env) {
		first, x := e.global()
		e.exec(first, "UPDATE account SET n = 5")
		statements := []string{"INSERT INTO account VALUES (1, 5) ON CONFLICT (id) DO UPDATE SET n = excluded.n",
			"UPDATE account SET n = other.n FROM other WHERE other.id = account.id"}
		if e.dialect == schema.MySQL {
			statements = []string{"INSERT INTO account VALUES (1, 5) ON DUPLICATE KEY UPDATE n = VALUES(n)",
				"UPDATE account JOIN other ON other.id = account.id SET account.n = other.n"}
		}
		if e.dialect != schema.PostgreSQL {
			statements = append(statements, "REPLACE INTO account VALUES (1, 5)")
		}
		for _, statement := range statements {
			second, _ := e.global()
			_, err := e.db.ExecContext(second, statement)
			assert.ErrorIs(t, err, rm.ErrLockConflict, statement)
		}
		e.tc.rollback(x)
	})
}

// AT's search for an upsert's conflicting rows ignores the condition of a partial index, so it may find rows that do
// not conflict. These rows must not be locked.
func TestAnUpsertLocksNoRowThatItOnlySeemsToMeet(t *testing.T) {
	ddl := []string{"CREATE TABLE address (id INT PRIMARY KEY, owner INT, main INT, city TEXT)", "CREATE UNIQUE INDEX one ON address (owner) WHERE main = 1",
		"INSERT INTO address VALUES (1, 7, 0, 'a'), (2, 7, 0, 'b')"}
	for _, e := range []*env{openPostgres(t, shortLockWaits, ddl), onSQLite(t, shortLockWaits, ddl...)} {
		for _, id := range []string{"1", "2"} {
			ctx, x := e.global()
			defer e.tc.rollback(x)
			e.exec(ctx, "INSERT INTO address VALUES ("+id+", 7, 0, 'x') ON CONFLICT (id) DO UPDATE SET city = excluded.city")
		}
	}
}

// GORM expresses "do nothing" with this assignment. It also sends it for each row that a saved row refers to.
func TestAnUpsertThatAssignsNothingTakesNoLock(t *testing.T) {
	onMySQL(t, shortLockWaits, []string{"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 100)"}, func(t *testing.T, e *env) {
		for range 2 {
			ctx, x := e.global()
			e.exec(ctx, "INSERT INTO account VALUES (1, 5) ON DUPLICATE KEY UPDATE `id` = `id`")
			assert.Empty(t, e.tc.branchesOf(x))
		}
	})
}

func TestAJoinedUpdateRecordsARowOnce(t *testing.T) {
	onMySQL(t, settings{}, []string{"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 100)"}, func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE account JOIN (SELECT 1 AS id) AS other ON other.id = account.id SET account.n = 5")
		assert.Equal(t, 1, strings.Count(e.dump("SELECT CONVERT(rollback_info USING utf8mb4) FROM undo_log"), `"beforeImage"`))
		e.tc.rollback(x)
	})
}
