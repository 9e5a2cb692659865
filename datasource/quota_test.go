package datasource_test

import (
	"crypto/rand"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// These tests are about max_prepared_stmt_count, a limit that all programs on a MySQL server share.

func onOwnServers(t *testing.T, test func(*testing.T, *notes)) {
	for _, server := range testenv.OwnMySQLServers() {
		for mode, name := range modeNames {
			t.Run(server.Name+"/"+name, func(t *testing.T) {
				dsn := server.Database(t)
				n := openNotes(t, mode, dsn, "")
				other, err := sql.Open("mysql", testenv.WithParameters(dsn, "multiStatements=true"))
				require.NoError(t, err)
				defer other.Close()
				other.SetMaxOpenConns(1)
				n.plain = other
				n.awaitPrepared(0, func() {}) // the sessions of the previous test end in the background
				test(t, n)
			})
		}
	}
}

// awaitPrepared repeats work until the number of prepared statements on the whole server is at most limit.
func (n *notes) awaitPrepared(limit int, work func()) {
	for deadline := time.Now().Add(time.Minute); n.preparedOnServer() > limit; work() {
		require.True(n.t, time.Now().Before(deadline), "%d statements stay prepared", n.preparedOnServer())
	}
}

func (n *notes) preparedOnServer() (count int) {
	require.NoError(n.t, n.plain.QueryRow("SHOW GLOBAL STATUS LIKE 'Prepared_stmt_count'").Scan(new(string), &count))
	return count
}

// occupy acts as another program that prepares statements until the server has room for only free more. They stay
// prepared until the test ends. It returns the number of statements that it has prepared.
func (n *notes) occupy(free int) int {
	var limit int
	require.NoError(n.t, n.plain.QueryRow("SELECT @@max_prepared_stmt_count").Scan(&limit))
	count := limit - free - n.preparedOnServer()
	require.NoError(n.t, n.prepareMany(count))
	return count
}

func (n *notes) prepareMany(count int) error {
	var script strings.Builder
	prefix := rand.Text()
	for i := range count {
		fmt.Fprintf(&script, "PREPARE s%s%d FROM 'SELECT 1';", prefix, i)
	}
	_, err := n.plain.Exec(script.String())
	return err
}

// runDistinct runs count pairs of statements, each with a unique text. AT keeps the two statements of a pair in
// different caches.
func (n *notes) runDistinct(tx *sql.Tx, first, count int) {
	for i := first; i < first+count; i++ {
		for _, where := range []string{"id = 1", "id < 2"} {
			_, err := tx.Exec(fmt.Sprintf("UPDATE note SET body = CONCAT(?, %d) WHERE %s", i, where), "订")
			require.NoError(n.t, err)
		}
	}
}

func TestFewFreeStatementsAreLeftToOthers(t *testing.T) {
	onOwnServers(t, func(t *testing.T, n *notes) {
		n.occupy(40)
		late := openNotes(t, n.mode, n.dsn, "") // n would rely on its earlier count of prepared statements for another second
		late.local(func(tx *sql.Tx) { late.runDistinct(tx, 0, 32) })
		assert.NoError(t, n.prepareMany(38))
	})
}

func TestKeptStatementsAreGivenBack(t *testing.T) {
	onOwnServers(t, func(t *testing.T, n *notes) {
		n.local(func(tx *sql.Tx) { n.runDistinct(tx, 0, 8) })
		require.GreaterOrEqual(t, n.preparedOnServer(), 8)
		others := n.occupy(1000)
		n.awaitPrepared(others, func() { n.local(func(tx *sql.Tx) { n.runDistinct(tx, 0, 1) }) })
	})
}

func TestKeptStatementsMakeRoomForANewOne(t *testing.T) {
	onOwnServers(t, func(t *testing.T, n *notes) {
		n.local(func(tx *sql.Tx) {
			n.runDistinct(tx, 0, 3)
			// Unlike occupy, lowering the limit takes effect too quickly for the data source to notice it in advance.
			_, err := n.plain.Exec(fmt.Sprint("SET GLOBAL max_prepared_stmt_count = ", n.preparedOnServer()))
			require.NoError(t, err)
			defer n.plain.Exec("SET GLOBAL max_prepared_stmt_count = DEFAULT")
			n.runDistinct(tx, 3, 3)
		})
	})
}

// The data source counts the server's prepared statements with a query. That query must not run between
// SQL_CALC_FOUND_ROWS and found_rows(), whose result it would change.
func TestACountDoesNotChangeFoundRows(t *testing.T) {
	n := openNotes(t, datasource.AT, testenv.MariaDB(t), "")
	n.local(func(tx *sql.Tx) {
		for i := range 30 { // new statement texts use up the allowance, so that the data source has to count again
			var found int
			page := fmt.Sprintf("SELECT SQL_CALC_FOUND_ROWS n AS n%d FROM (SELECT 1 n UNION SELECT 2 UNION SELECT 3) t WHERE n > ? LIMIT 1", i)
			require.NoError(t, tx.QueryRow(page, 0).Scan(new(int)))
			require.NoError(t, tx.QueryRow("SELECT found_rows() * ?", 1).Scan(&found))
			require.Equal(t, 3, found)
		}
	})
}
