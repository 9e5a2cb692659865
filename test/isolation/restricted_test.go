package isolation

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
)

// inEachServerBank is inEachBank without SQLite.
func inEachServerBank(t *testing.T, test func(t *testing.T, b *bank)) {
	for _, s := range servers[1:] {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			test(t, openBank(t, testDatabase{s.name, s.driver, s.dsn(t)}, servertest.Start(t)))
		})
	}
}

// newUser returns the DSN of a user who may read undo_log, and has the given privileges.
func (b *bank) newUser(t *testing.T, grants ...string) string {
	user := fmt.Sprint("u", time.Now().UnixNano())
	create, drop := "CREATE ROLE "+user, "DROP OWNED BY "+user+";DROP ROLE "+user
	dsn := testenv.WithParameters(b.dsn, "role="+user)
	if b.driver == "mysql" {
		create, drop = "CREATE USER "+user+" IDENTIFIED BY 'secret'", "DROP USER "+user
		cfg, err := mysql.ParseDSN(b.dsn)
		require.NoError(t, err)
		cfg.User, cfg.Passwd = user, "secret"
		dsn = cfg.FormatDSN()
	}
	run(t.Context(), t, b.plain, create)
	t.Cleanup(func() { assert.NoError(t, inAutocommit(drop)(context.Background(), b.plain)) })
	for _, grant := range append(grants, "SELECT ON undo_log") {
		run(t.Context(), t, b.plain, "GRANT "+grant+" TO "+user)
	}
	return dsn
}

// readBesideRollback runs a query while a change of account 1 from 100 to 70 is undecided, and then rolls that back.
func (b *bank) readBesideRollback(t *testing.T, q querier, query string) string {
	holder := b.hold(t, "UPDATE account SET n = 70 WHERE id = 1")
	ctx, end := b.begin(t)
	defer end()
	read := make(chan string, 1)
	go func() { read <- resultOf(q.QueryContext(ctx, query)) }()
	b.awaitWaitingOr(t, xid.FromContext(ctx), read)
	require.NoError(t, holder.Rollback(t.Context()))
	return <-read
}

const firstBalance = "SELECT n FROM account WHERE id = 1"

func TestRestrictedReadersGetCommittedValues(t *testing.T) {
	inEachServerBank(t, func(t *testing.T, b *bank) {
		readOnly := map[string]string{"MariaDB": "tx_read_only=1", "MySQL": "transaction_read_only=1", "PostgreSQL": "default_transaction_read_only=on"}[b.name]
		showView := map[string]string{"mysql": ", SHOW VIEW"}[b.driver]
		const ofView = "SELECT n FROM owned WHERE id = 1"
		for name, c := range map[string]struct{ dsn, query string }{
			"read-only DSN":  {testenv.WithParameters(b.dsn, readOnly), firstBalance},
			"only SELECT":    {b.newUser(t, "SELECT ON account"), firstBalance},
			"both":           {testenv.WithParameters(b.newUser(t, "SELECT ON account"), readOnly), firstBalance},
			"some columns":   {b.newUser(t, "SELECT (id, n) ON account"), firstBalance},
			"hidden key":     {b.newUser(t, "SELECT (n) ON account"), "SELECT n FROM account WHERE n <= 100"},
			"other key":      {b.newUser(t, "SELECT (code, n) ON account"), "SELECT n FROM account WHERE code = 1"},
			"hidden view":    {b.newUser(t, "SELECT ON account", "SELECT ON owned"), ofView},
			"only of a view": {b.newUser(t, "SELECT"+showView+" ON owned"), ofView},
		} {
			b.dsn = c.dsn
			b.useDefaults(t)
			assert.Equal(t, "100", b.readBesideRollback(t, b.db, c.query), name)
		}
	})
}

func TestAReadOnlySessionDoesNotWeakenLaterWrites(t *testing.T) {
	b := openBank(t, testDatabase{"MySQL", "mysql", testenv.MySQL(t)}, servertest.Start(t))
	b.dsn = b.newUser(t, "SELECT, INSERT, UPDATE ON *", "DELETE ON undo_log")
	w := b.useDefaults(t)
	conn, err := b.db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	run(t.Context(), t, conn, "SET SESSION TRANSACTION READ ONLY")
	ctx, end := b.begin(t)
	defer end()

	assert.Equal(t, "100", b.readBesideRollback(t, conn, firstBalance))
	assert.ErrorContains(t, inAutocommit(insertAccount)(ctx, b.db), "lacks the right DELETE")

	// The read-only session is the first to check a writer's definition after a trigger was added.
	run(ctx, t, b.db, "UPDATE owner SET name = 'amy' WHERE id = 9")
	run(t.Context(), t, b.plain, "CREATE TRIGGER noted AFTER UPDATE ON owner FOR EACH ROW INSERT INTO keyless VALUES (1)")
	assert.Equal(t, "bob", resultOf(conn.QueryContext(ctx, "SELECT name FROM owner WHERE id = 2")))
	assert.ErrorIs(t, inAutocommit("UPDATE owner SET name = 'eve' WHERE id = 1")(ctx, b.db), datasource.ErrUnsupported)
	assert.Empty(t, w.take())
}

// queryFault makes the statements that contain a text fail with a MySQL error.
type queryFault struct {
	text   string
	number uint16
}

type faultyConnector struct {
	driver.Connector
	fault atomic.Pointer[queryFault]
}

func (f *faultyConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := f.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return faultyConn{conn, conn.(driver.ConnBeginTx), conn.(driver.ExecerContext), f}, nil
}

type faultyConn struct {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	connector *faultyConnector
}

func (c faultyConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if fault := c.connector.fault.Load(); fault != nil && strings.Contains(query, fault.text) {
		return nil, &mysql.MySQLError{Number: fault.number, Message: "injected"}
	}
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, query, args)
}

func TestAFaultWhileReadingADefinitionDoesNotUnprotectAQuery(t *testing.T) {
	const outOfResources, lockTimeout, readOnlyServer, killed, timeout, noBackend = 1041, 1205, 1290, 1317, 1969, 9001
	b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t))
	cfg, err := mysql.ParseDSN(b.newUser(t, "ALL ON *"))
	require.NoError(t, err)
	cfg.InterpolateParams = true
	for name, c := range map[string]rm.Coordinator{"checked": newRM(t, b.nodes[0]), "fallback": untracked{Coordinator: newRM(t, b.nodes[0])}} {
		faulty := new(faultyConnector)
		faulty.Connector, err = mysql.NewConnector(cfg)
		require.NoError(t, err)
		connector, err := datasource.Wrap(t.Context(), c, faulty, datasource.Config{Driver: b.driver, DSN: b.dsn, LockWait: patience})
		require.NoError(t, err)
		db := sql.OpenDB(connector)
		for _, fault := range []queryFault{
			{"SHOW CREATE", lockTimeout}, {"SHOW CREATE", timeout}, {"information_schema.columns", killed},
			{"SHOW GRANTS", noBackend}, {"SHOW SESSION STATUS", outOfResources},
		} {
			faulty.fault.Store(&fault)
			assert.Contains(t, b.readBesideRollback(t, db, firstBalance), "injected", "%s: %v", name, fault)
		}
		faulty.fault.Store(&queryFault{"EXPLAIN DELETE", readOnlyServer})
		assert.Equal(t, "100", b.readBesideRollback(t, db, firstBalance))
		require.NoError(t, db.Close())
	}
}
