//go:build linux

package javaclient

import (
	"bytes"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// mixed is a Go service and a Java service on one coordinator and one database.
type mixed struct {
	tc   *testenv.Coordinator
	java *javapeer.Peer
	// source is the name by which the Java client knows the database.
	source string
	// dsn and url name the database for Go and for Java.
	dsn, url string
	goApp    *client.Client
	// token returns the Go service's token, if the coordinator requires one.
	token func() (string, error)
	// goDB takes part in global transactions, and plain does not.
	goDB, plain *sql.DB
	// resource is the AT resource behind goDB.
	resource rm.Resource
	// zoneUnknown leaves JavaZone at its default.
	zoneUnknown bool
}

// javaZone is Java's time zone. It deliberately differs from the zone of the database servers and the tests.
const javaZone = "Asia/Shanghai"

// javaService is a Java client and its coordinator, which several databases share.
type javaService struct {
	tc   *testenv.Coordinator
	java *javapeer.Peer
}

// startMixed makes the Java service open a database, and starts a Go service on the same database.
func (s javaService) startMixed(t *testing.T, name, dsn, url string, plain *sql.DB) *mixed {
	m := &mixed{tc: s.tc, java: s.java, source: name, dsn: dsn, url: url, plain: plain}
	m.java.Must(javapeer.Command{"op": "datasource", "name": m.source, "url": m.url})
	m.startGo(t, datasource.Config{})
	t.Cleanup(func() { m.stopGo(t) })
	return m
}

// startGo starts the Go service. Call stopGo to stop it.
func (m *mixed) startGo(t *testing.T, cfg datasource.Config) {
	t.Helper()
	var err error
	m.goApp, err = client.Open(t.Context(), client.Config{Addresses: []string{m.tc.Address()}, ApplicationID: "go-service", Token: m.token})
	require.NoError(t, err)
	m.open(t, cfg)
}

// reopen makes the Go service open the database again, with other settings.
func (m *mixed) reopen(t *testing.T, cfg datasource.Config) {
	t.Helper()
	require.NoError(t, m.goDB.Close())
	m.open(t, cfg)
}

// open opens the database for the Go service, as the same resource as Java's.
func (m *mixed) open(t *testing.T, cfg datasource.Config) {
	t.Helper()
	cfg.DSN = m.dsn
	cfg.Dialect = datasource.MySQL
	cfg.LockWait = 500 * time.Millisecond
	var d driver.DriverContext = &mysql.MySQLDriver{}
	if strings.HasPrefix(m.dsn, "postgres:") {
		cfg.Dialect, d = datasource.PostgreSQL, stdlib.GetDefaultDriver().(driver.DriverContext)
	}
	inner, err := d.OpenConnector(m.dsn)
	require.NoError(t, err)
	if !m.zoneUnknown {
		cfg.JavaZone, err = time.LoadLocation(javaZone)
		require.NoError(t, err)
	}
	connector, err := datasource.Wrap(t.Context(), resourceRecorder{m.goApp.RM(), &m.resource}, inner, cfg)
	require.NoError(t, err)
	m.goDB = sql.OpenDB(connector)
}

// resourceRecorder stores the resource that a data source registers, so that a test can run its phase two directly.
type resourceRecorder struct {
	rm.Coordinator
	resource *rm.Resource
}

func (r resourceRecorder) Unwrap() rm.Coordinator { return r.Coordinator }

func (r resourceRecorder) RegisterResource(ctx context.Context, resource rm.Resource) error {
	*r.resource = resource
	return r.Coordinator.RegisterResource(ctx, resource)
}

func (m *mixed) stopGo(t *testing.T) {
	assert.NoError(t, m.goDB.Close())
	assert.NoError(t, m.goApp.Close(context.Background()))
}

// TestGoAndJavaTogether makes a Go service and a Java service share databases. One JVM opens all of the databases,
// because a JVM takes seconds to start.
func TestGoAndJavaTogether(t *testing.T) {
	t.Parallel()
	tc := testenv.Qiao(t)
	s := javaService{tc, Start(t, tc.Address(), "java-service", "user.timezone="+javaZone, "client.rm.lock.retryTimes=2")}
	servers := testenv.OwnMySQLServers() // not shared, because testLong temporarily lowers their packet size
	if !*long {
		servers[1] = testenv.MySQLServers()[1]
	}
	var all []*mixed
	for _, server := range servers {
		dsn := server.Database(t)
		url, plain := database(t, dsn)
		m := s.startMixed(t, server.Name, dsn, url, plain)
		t.Run(server.Name, func(t *testing.T) { m.testTogether(t, server.Name) })
		t.Run("committed reads on "+server.Name, m.testCommittedReads)
		all = append(all, m)
	}
	dsn, url, plain := postgreSQL(t)
	m := s.startMixed(t, "PostgreSQL", dsn, url, plain)
	t.Run("PostgreSQL", m.testOnPostgreSQL)
	t.Run("committed reads on PostgreSQL", m.testCommittedReads)
	all = append(all, m)

	var left []func(t *testing.T) // each function makes Go end a transaction that Java has left open
	for _, m := range all {
		left = append(left, m.leaveToGo(t))
	}
	left = append(left, s.testXA(t)...) // must be last: a Java client stops serving AT once it opens a database for XA
	s.java.Kill()
	for i, check := range left {
		t.Run(fmt.Sprint("Go ends what Java left ", i+1), check)
	}
}

// testTogether runs each subtest on the server where it reveals most. MySQL gets the column types, whose records were
// captured from it, and MariaDB gets the keys. With -long, every subtest runs on both.
func (m *mixed) testTogether(t *testing.T, server string) {
	if server == "MySQL" || *long {
		t.Run("begun by Go", m.testBegunByGo)
		t.Run("begun by Java", m.testBegunByJava)
		t.Run("rows of every type", func(t *testing.T) { m.testColumns(t, server) })
		t.Run("a record that only Java reads", m.testForeignRecord)
		t.Run("a record that only Go reads", m.testExtendedRecord)
	}
	if server == "MariaDB" || *long {
		t.Run("one row, two languages", m.testConflict)
		t.Run("keys of every type", func(t *testing.T) { m.testKeys(t, server) })
		t.Run("long records", m.testLong)
		t.Run("Java rolls back what Go wrote", m.testJavaUndoesGo)
	}
}

var errNoDeal = errors.New("no deal")

func (m *mixed) javaSQL(x, statement string) javapeer.Answer {
	return m.java.Do(javapeer.Command{"op": "sql", "xid": x, "datasource": m.source, "statements": []string{statement}})
}

// In testBegunByGo, Go begins a transaction, changes a row, and calls the Java service over HTTP.
func (m *mixed) testBegunByGo(t *testing.T) {
	url := fmt.Sprintf("http://127.0.0.1:%d/sql?datasource=%s", m.java.Must(javapeer.Command{"op": "serve"}).Port, m.source)
	caller := &http.Client{Transport: &qiaohttp.Transport{}}
	before := accounts(t, m.plain)
	transfer := func(end error) error {
		return runInGo(t, m.goApp, "go-and-java", func(ctx context.Context) error {
			if _, err := m.goDB.ExecContext(ctx, "UPDATE account SET money = money - 10 WHERE owner = 'ann'"); err != nil {
				return err
			}
			request, err := http.NewRequestWithContext(ctx, http.MethodPost, url,
				bytes.NewReader([]byte("UPDATE account SET money = money + 10 WHERE owner = 'bob'")))
			if err != nil {
				return err
			}
			response, err := caller.Do(request)
			if err != nil {
				return err
			}
			body, err := io.ReadAll(response.Body)
			err = errors.Join(err, response.Body.Close())
			if err != nil {
				return err
			}
			if response.StatusCode != http.StatusOK {
				return fmt.Errorf("the Java service: %s", body)
			}
			return end
		})
	}
	require.ErrorIs(t, transfer(errNoDeal), errNoDeal)
	assert.Equal(t, before, accounts(t, m.plain), "both sides are rolled back")
	require.NoError(t, transfer(nil))
	assert.Equal(t, before["ann"]-10, accounts(t, m.plain)["ann"])
	assert.Equal(t, before["bob"]+10, accounts(t, m.plain)["bob"])
	m.noUndoLeft(t)
}

// In testBegunByJava, Java's template begins a transaction, changes a row, and calls the Go service over HTTP.
func (m *mixed) testBegunByJava(t *testing.T) {
	service := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := m.goDB.ExecContext(r.Context(), "UPDATE account SET money = money + 7 WHERE owner = 'ann'")
		if err != nil || xid.FromContext(r.Context()) == "" {
			http.Error(w, fmt.Sprint(err), http.StatusInternalServerError)
		}
	}), qiaohttp.Config{}))
	defer service.Close()
	before := accounts(t, m.plain)
	run := func(end string) javapeer.Answer {
		m.java.Write(javapeer.Command{"op": "template", "name": "java-and-go", "timeout": ampleTimeoutMillis})
		x := m.java.Read().XID
		assert.Empty(t, m.javaSQL(x, "UPDATE account SET money = money - 7 WHERE owner = 'bob'").Error)
		m.java.Write(javapeer.Command{"op": "call", "url": service.URL})
		m.java.Read()
		m.java.Write(javapeer.Command{"op": end})
		return m.java.Read()
	}
	failed := run("fail")
	assert.Equal(t, "RollbackDone", failed.Outcome, failed.Error)
	assert.Equal(t, before, accounts(t, m.plain), "both sides are rolled back")
	committed := run("end")
	assert.Equal(t, "committed", committed.Outcome, committed.Error)
	assert.Equal(t, before["ann"]+7, accounts(t, m.plain)["ann"])
	assert.Equal(t, before["bob"]-7, accounts(t, m.plain)["bob"])
	m.noUndoLeft(t)
}

// testConflict checks that a Java branch and a Go branch see each other's row locks, because their resource ids and
// lock keys are equal.
func (m *mixed) testConflict(t *testing.T) {
	mine := begin(m.java)
	require.Empty(t, m.javaSQL(mine, "UPDATE account SET money = money + 1 WHERE owner = 'ann'").Error)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	err := m.goApp.TM().Run(ctx, tm.Options{Name: "conflict", Timeout: ampleTimeoutMillis * time.Millisecond}, func(ctx context.Context) error {
		_, err := m.goDB.ExecContext(ctx, "UPDATE account SET money = money + 1 WHERE owner = 'ann'")
		return err
	})
	require.ErrorIs(t, err, rm.ErrLockConflict)
	var conflict *rm.LockConflict
	require.ErrorAs(t, err, &conflict)
	assert.Equal(t, mine, conflict.Holder)
	require.Equal(t, "Rollbacked", m.java.Must(javapeer.Command{"op": "rollback", "xid": mine}).Status)

	held := make(chan struct{})
	done := make(chan error, 1)
	proceed := make(chan struct{})
	go func() {
		done <- m.goApp.TM().Run(t.Context(), tm.Options{Name: "holder", Timeout: ampleTimeoutMillis * time.Millisecond}, func(ctx context.Context) error {
			_, err := m.goDB.ExecContext(ctx, "UPDATE account SET money = money + 1 WHERE owner = 'ann'")
			close(held)
			<-proceed
			return errors.Join(err, errNoDeal)
		})
	}()
	<-held
	theirs := begin(m.java)
	assert.Contains(t, m.javaSQL(theirs, "UPDATE account SET money = money + 1 WHERE owner = 'ann'").Error, "LockConflict")
	close(proceed)
	require.ErrorIs(t, <-done, errNoDeal)
	m.java.Must(javapeer.Command{"op": "rollback", "xid": theirs})
}

// changesOfAccounts has one statement of each kind.
var changesOfAccounts = []string{
	"UPDATE account SET money = 0",
	"INSERT INTO account (id, owner, money) VALUES (77, 'dora', 5)",
	"DELETE FROM account WHERE owner = 'bob'",
}

// leaveToGo makes the Java service change rows in a transaction that stays open. Call end after the Java service has
// died. It makes the Go service on the same database perform the rollback from Java's undo records.
func (m *mixed) leaveToGo(t *testing.T) (end func(t *testing.T)) {
	t.Helper()
	all := func() (rows string) {
		for _, table := range m.tables() {
			rows += m.dump(t, "SELECT * FROM "+table+" ORDER BY id")
		}
		return rows
	}
	before := all()
	statements := changesOfAccounts
	if strings.HasPrefix(m.dsn, "postgres:") {
		statements = append(changesOfTypes(), changesOfAccounts...)
	}
	x := begin(m.java)
	for _, statement := range statements {
		require.Empty(t, m.javaSQL(x, statement).Error, statement)
	}
	require.NotEqual(t, before, all())
	return func(t *testing.T) {
		status, err := m.goApp.TM().Status(t.Context(), x)
		require.NoError(t, err)
		require.Equal(t, "Begin", status.String(), "a client's death decides nothing")
		rollBack(t, m.tc.Address(), x)
		require.Eventually(t, func() bool {
			status, err := m.goApp.TM().Status(t.Context(), x)
			return err == nil && status == protocol.StatusRollbacked
		}, patience, 20*time.Millisecond, "another application on the resource carries it out")
		assert.Equal(t, before, all())
		m.noUndoLeft(t)
	}
}

// tables returns the tables that leaveToGo compares.
func (m *mixed) tables() []string {
	if strings.HasPrefix(m.dsn, "postgres:") {
		return []string{"account", "(SELECT id, row_to_json(typed)::text FROM typed) AS shown"}
	}
	return []string{"account"}
}

// testJavaUndoesGo stops the Go service while it has an open branch. The Java service on the same database must perform
// the rollback from Go's undo records.
func (m *mixed) testJavaUndoesGo(t *testing.T) {
	before := accounts(t, m.plain)
	x := begin(m.java)
	ctx := xid.NewContext(t.Context(), x)
	for _, statement := range []string{
		"UPDATE account SET money = 0",
		"INSERT INTO account (owner, money) VALUES ('dora', 5)",
		"DELETE FROM account WHERE owner = 'bob'",
	} {
		_, err := m.goDB.ExecContext(ctx, statement)
		require.NoError(t, err)
	}
	m.stopGo(t)
	defer m.startGo(t, datasource.Config{})
	m.rollBackWithoutGo(t, x)
	assert.Equal(t, before, accounts(t, m.plain))
	m.noUndoLeft(t)
}

// rollBackWithoutGo makes Java roll back x. The first phase-two request may still go to the Go service that has just
// stopped, and is then repeated.
func (m *mixed) rollBackWithoutGo(t *testing.T, x string) {
	a := m.java.Must(javapeer.Command{"op": "rollback", "xid": x})
	a = m.java.RepeatWhile(javapeer.Command{"op": "status", "xid": x}, a, javapeer.RollsBack)
	require.Equal(t, "Rollbacked", a.Status)
}

// noUndoLeft waits until all undo records are deleted. It ignores the marker rows that a rollback leaves when it finds
// no record.
func (m *mixed) noUndoLeft(t *testing.T) {
	assert.Eventually(t, func() bool {
		var n int
		err := m.plain.QueryRow("SELECT COUNT(*) FROM undo_log WHERE log_status = 0").Scan(&n)
		return err == nil && n == 0
	}, patience, 20*time.Millisecond, "undo rows are deleted")
}

// rollBack rolls back a transaction that another process began.
func rollBack(t *testing.T, address, x string) {
	t.Helper()
	answer := callCoordinator(t, address, &protocol.GlobalRollback{Global: protocol.Global{XID: x}})
	require.Contains(t, []protocol.GlobalStatus{protocol.StatusRollbacked, protocol.StatusRollbackRetrying},
		answer.(*protocol.GlobalRollbackResult).Status)
}

// commit commits a transaction that another process began.
func commit(t *testing.T, address, x string) {
	t.Helper()
	answer := callCoordinator(t, address, &protocol.GlobalCommit{Global: protocol.Global{XID: x}})
	require.Contains(t, []protocol.GlobalStatus{protocol.StatusCommitted, protocol.StatusCommitRetrying},
		answer.(*protocol.GlobalCommitResult).Status)
}

// callCoordinator sends a request over a new connection that belongs to none of the services, and returns the reply.
func callCoordinator(t *testing.T, address string, request protocol.Message) protocol.Message {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	require.NoError(t, err)
	c := rpc.New(conn, rpc.Options{})
	defer func() { c.Close(nil); c.Wait() }()
	_, err = c.Call(t.Context(), &protocol.RegisterTM{Identity: protocol.Identity{
		Version: protocol.SeataVersion, ApplicationID: "operator", Group: "default_tx_group",
	}}, nil)
	require.NoError(t, err)
	r, err := c.Call(t.Context(), request, nil)
	require.NoError(t, err)
	return r.Message
}
