//go:build linux

package sidebyside

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/naming/etcd"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// world is a Java coordinator and one of this project on the same tables, and a
// database whose rows take part in transactions.
type world struct {
	t    *testing.T
	java *testenv.JavaCoordinator
	ours *testenv.Coordinator
	// store has the tables of the coordinators, books the rows.
	store, books       *sql.DB
	booksDSN, booksURL string
	// registry lists the coordinators; nil: applications have a list of their own.
	registry *etcd.Registry
	// loads is how many loads there were: each has numbers of its own.
	loads int64
}

// javaHost is a loopback address that a Java coordinator does not refuse for itself.
const javaHost = "127.0.0.2"

// newWorld starts our coordinator on the tables of one database, and makes the books in one of
// MySQL's kind. Java's has its place beside ours; Restart starts it. With the endpoint of an
// etcd both list themselves there.
func newWorld(t *testing.T, storeDSN, booksDSN, endpoint string) *world {
	w := &world{t: t, store: openDB(t, storeDSN)}
	flags := testenv.StoreFlags(t, storeDSN)
	options := testenv.JavaTCOptions{Host: javaHost, Database: storeDSN}
	if endpoint != "" {
		flags = append(flags, "--registry-type", "etcd3", "--registry-etcd3-server-addr", endpoint, "--registry-wait", "30s")
		options.Properties = map[string]string{
			"seata.registry.type": "etcd3", "seata.registry.etcd3.server-addr": endpoint, "seata.registry.etcd3.cluster": "default",
		}
		var err error
		w.registry, err = etcd.New(etcd.Config{Endpoints: []string{endpoint}})
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, w.registry.Close()) })
	}
	w.ours = testenv.Qiao(t, flags...)
	w.java = testenv.ReserveJavaTC(t, options)
	w.makeBooks(booksDSN)
	return w
}

// isPostgreSQL tells the two forms of a DSN apart.
func isPostgreSQL(dsn string) bool { return strings.HasPrefix(dsn, "postgres") }

// run runs a part of the test; without it the others make no sense.
func (w *world) run(name string, part func()) {
	outer := w.t
	defer func() { w.t = outer }()
	if !outer.Run(name, func(t *testing.T) {
		w.t = t
		part()
	}) {
		outer.FailNow()
	}
}

func openDB(t testing.TB, dsn string) (db *sql.DB) {
	if isPostgreSQL(dsn) {
		cfg, err := pgx.ParseConfig(dsn)
		require.NoError(t, err)
		db = stdlib.OpenDB(*cfg)
	} else {
		cfg, err := mysql.ParseDSN(dsn)
		require.NoError(t, err)
		cfg.MultiStatements = true
		connector, err := mysql.NewConnector(cfg)
		require.NoError(t, err)
		db = sql.OpenDB(connector)
	}
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	return db
}

// onPostgreSQL tells whether a handle is of PostgreSQL.
func onPostgreSQL(db *sql.DB) bool {
	_, yes := db.Driver().(*stdlib.Driver)
	return yes
}

// placeholders writes the question marks of a statement as the database has them.
func placeholders(db *sql.DB, statement string) string {
	if !onPostgreSQL(db) {
		return statement
	}
	for n := 1; strings.Contains(statement, "?"); n++ {
		statement = strings.Replace(statement, "?", fmt.Sprint("$", n), 1)
	}
	return statement
}

// accounts is how many accounts there are, each with firstBalance at the beginning.
const accounts, firstBalance = 200, 1000

func (w *world) makeBooks(dsn string) {
	w.booksDSN, w.books = dsn, openDB(w.t, dsn)
	w.booksURL = testenv.JDBC(w.t, dsn)
	var rows []string
	for id := range accounts {
		rows = append(rows, fmt.Sprintf("(%d, %d)", id, firstBalance))
	}
	w.exec(w.books, javapeer.UndoTable+`
CREATE TABLE account (id BIGINT PRIMARY KEY, money BIGINT NOT NULL);
CREATE TABLE ledger (id BIGINT PRIMARY KEY, payer BIGINT NOT NULL, payee BIGINT NOT NULL);
CREATE TABLE named (id VARCHAR(300) PRIMARY KEY, money BIGINT NOT NULL);
INSERT INTO account VALUES `+strings.Join(rows, ", "))
}

func (w *world) exec(db *sql.DB, statement string, args ...any) {
	w.t.Helper()
	_, err := db.ExecContext(w.t.Context(), statement, args...)
	require.NoError(w.t, err, statement)
}

// number is the result of a query for one.
func (w *world) number(db *sql.DB, query string, args ...any) (n int64) {
	w.t.Helper()
	require.NoError(w.t, db.QueryRowContext(w.t.Context(), placeholders(db, query), args...).Scan(&n), query)
	return n
}

// settled waits until nothing is left of the transaction but, with a Java
// coordinator, its own row, which that keeps for two minutes.
func (w *world) settled(x string) {
	w.t.Helper()
	require.Eventually(w.t, func() bool {
		return w.number(w.books, "SELECT COUNT(*) FROM undo_log WHERE log_status=0 AND xid=?", x) == 0 &&
			w.number(w.store, "SELECT COUNT(*) FROM branch_table WHERE xid=?", x) == 0 &&
			w.number(w.store, "SELECT COUNT(*) FROM lock_table WHERE xid=?", x) == 0
	}, patience, 20*time.Millisecond, "%s does not settle", x)
}

// expire moves the deadline of an open transaction to this moment. A short time-out from the
// beginning could pass on a busy machine before the test has registered its branches.
func (w *world) expire(x string) {
	w.t.Helper()
	now := time.Now().UnixMilli()
	w.exec(w.store, placeholders(w.store, "UPDATE global_table SET timeout=?-begin_time WHERE xid=?"), now, x)
	w.exec(w.store, placeholders(w.store, "UPDATE qiao_global SET due_at=? WHERE xid=?"), now, x)
}

func (w *world) money(account int) int64 {
	w.t.Helper()
	return w.number(w.books, "SELECT money FROM account WHERE id=?", account)
}
