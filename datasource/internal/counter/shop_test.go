package counter_test

import (
	"context"
	"database/sql"
	"path/filepath"
	"strings"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// shop is the test fixture: a coordinator, and a database whose table stock has the counters n and m.
type shop struct {
	*testing.T
	address   string
	client    *client.Client
	cfg       datasource.Config
	db, plain *sql.DB
}

const columns = "n INT, m DECIMAL(30, 2), note VARCHAR(9), updated_at TIMESTAMP NULL"

func onEachDatabase(t *testing.T, test func(s *shop)) {
	on := func(driver string, dsn func(testing.TB) string) func(*testing.T) {
		return func(t *testing.T) { test(newShop(t, driver, dsn(t))) }
	}
	testenv.Together(t, map[string]func(*testing.T){
		"MariaDB": on("mysql", testenv.MariaDB), "MySQL": on("mysql", testenv.MySQL), "PostgreSQL": on("pgx", testenv.PostgreSQL),
		"SQLite": on("sqlite", sqliteFile),
	})
}

func sqliteFile(t testing.TB) string {
	return filepath.Join(t.TempDir(), "db") + "?_pragma=journal_mode(wal)&_pragma=synchronous(off)&_pragma=busy_timeout(60000)"
}

func newShop(t *testing.T, driver, dsn string) *shop {
	s := &shop{T: t, cfg: datasource.Config{Driver: driver, DSN: dsn, Counters: "stock.n, STOCK.m", LockWait: time.Minute}}
	s.address = servertest.Start(t)
	var err error
	s.client, err = client.Open(t.Context(), client.Config{Addresses: []string{s.address}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.client.Close(context.Background())) })
	s.plain, err = sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.plain.Close()) })
	s.cfg.Dialect, err = datasource.DialectOf(driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), s.plain, s.cfg.Dialect))
	s.create(columns)
	s.open(s.client.RM())
	t.Cleanup(func() { require.NoError(t, s.db.Close()) })
	return s
}

func (s *shop) open(c rm.Coordinator) {
	if s.db != nil {
		require.NoError(s, s.db.Close())
	}
	var err error
	s.db, err = datasource.Open(s.Context(), c, s.cfg)
	require.NoError(s, err)
}

// create drops and recreates the table stock. In row 1, both counters start at 10.
func (s *shop) create(columns string) {
	s.outside("DROP TABLE IF EXISTS stock", "CREATE TABLE stock (id INT NOT NULL PRIMARY KEY, "+columns+")",
		"INSERT INTO stock (id, n, m) VALUES (1, 10, 10)")
}

func (s *shop) outside(statements ...string) {
	s.Helper()
	for _, statement := range statements {
		_, err := s.plain.ExecContext(s.Context(), statement)
		require.NoError(s, err, statement)
	}
}

func (s *shop) value(query string) string {
	s.Helper()
	var text sql.NullString
	require.NoError(s, s.plain.QueryRowContext(s.Context(), query).Scan(&text))
	return text.String
}

func (s *shop) stock(column string) string {
	return s.value("SELECT " + column + " FROM stock WHERE id = 1")
}

func (s *shop) bind(statement string) string {
	for n := range strings.Count(statement, "?") {
		statement = strings.Replace(statement, "?", s.cfg.Dialect.Placeholder(n+1), 1)
	}
	return statement
}

// order is an open global transaction.
type order struct {
	*shop
	tx  *tm.Tx
	ctx context.Context
}

func (s *shop) begin() order {
	tx, err := s.client.TM().Begin(s.Context(), tm.Options{Timeout: 5 * time.Minute})
	require.NoError(s, err)
	ctx, cancel := tx.Bind(s.Context())
	s.Cleanup(cancel)
	return order{s, tx, ctx}
}

func (o order) exec(statement string, args ...any) order {
	o.Helper()
	_, err := o.db.ExecContext(o.ctx, o.bind(statement), args...)
	require.NoError(o, err, statement)
	return o
}

// inTx runs statements in one local transaction.
func (o order) inTx(statements ...string) order {
	o.Helper()
	require.NoError(o, o.tryTx(statements...), "%q", statements)
	return o
}

func (o order) tryTx(statements ...string) error {
	tx, err := o.db.BeginTx(o.ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	for _, statement := range statements {
		if _, err := tx.ExecContext(o.ctx, statement); err != nil {
			return err
		}
	}
	return tx.Commit()
}

// debited reports whether the order's undo record has the serializer qiao-v2, which marks a debit.
func (o order) debited() bool {
	return strings.Contains(o.value("SELECT context FROM undo_log WHERE xid = '"+o.tx.XID()+"'"), "serializer=qiao-v2")
}

func (o order) commit() { require.NoError(o, o.tx.Commit(o.Context())) }

func (o order) rollback() {
	o.Helper()
	require.NoError(o, o.tx.Rollback(o.Context()))
	status, err := o.client.TM().Wait(o.Context(), o.tx.XID())
	require.NoError(o, err)
	require.Equal(o, protocol.StatusRollbacked, status)
}
