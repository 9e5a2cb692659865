//go:build linux

package javatc

import (
	"context"
	"database/sql"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

// run holds the state of the scenario for one client version on one coordinator.
type run struct {
	t       *testing.T
	version string
	tc      compatCoordinator
	db      *sql.DB
	// url is the database's JDBC URL with credentials. resource is the same URL without them.
	url, resource string
	// app is the name of the first application. Each version uses a different name, so that it does not get the
	// phase-two requests that the previous version left unfinished.
	app string
	// orders and stock are processes of two different applications. second and distant belong to the same application
	// as orders. second runs on the same host, and distant on another host.
	orders, second, distant, stock *compatClient

	steps []observed
	ids   map[string]string // of the current step
}

// observed holds a client's observations in one step.
type observed struct {
	step  string
	lines []string
}

// compatClient is one Java process, with the tap that records its messages.
type compatClient struct {
	*javapeer.Peer
	name string
	tap  *tap
}

type command = javapeer.Command

const (
	debitAction = "debit" // a TCC resource of every client
	atDB        = "at"    // the data source for AT of every client
	xaDB        = "xa"
)

// merging returns the JVM options that make a client merge all of its requests, or none.
func merging(on bool) []string {
	var options []string
	for _, key := range []string{"enableClientBatchSendRequest", "enableTmClientBatchSendRequest", "enableRmClientBatchSendRequest"} {
		options = append(options, fmt.Sprintf("-Dtransport.%s=%v", key, on))
	}
	return options
}

func newRun(t *testing.T, version string, tc compatCoordinator) *run {
	r := &run{t: t, version: version, tc: tc, app: "orders-" + version}
	dsn := testenv.MariaDB(t)
	cfg, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	cfg.MultiStatements = true
	r.resource = fmt.Sprintf("jdbc:mysql://%s/%s", cfg.Addr, cfg.DBName)
	r.url = testenv.JDBC(t, dsn)
	connector, err := mysql.NewConnector(cfg)
	require.NoError(t, err)
	r.db = sql.OpenDB(connector)
	t.Cleanup(func() { require.NoError(t, r.db.Close()) })
	r.exec(javapeer.UndoTable + `
CREATE TABLE account (id BIGINT PRIMARY KEY, owner VARCHAR(20), money BIGINT NOT NULL);
INSERT INTO account (id, owner, money) VALUES (1, 'ann', 100), (2, 'bob', 100);`)
	return r
}

// launch starts a client of the run's version. Its tap connects to the coordinator from the IP address from.
func (r *run) launch(name, app, from string, options ...string) *compatClient {
	r.t.Helper()
	path, err := classpath(r.version)
	require.NoError(r.t, err)
	c := &compatClient{name: name, tap: newTap(r.t, from)}
	c.tap.LeadTo(r.tc.Address())
	// Old versions access the JDK's internal classes by reflection.
	for _, opened := range []string{"java.lang", "java.util", "java.math", "java.sql/java.sql"} {
		module, name, found := strings.Cut(opened, "/")
		if !found {
			module, name = "java.base", opened
		}
		options = append(options, "--add-opens="+module+"/"+name+"=ALL-UNNAMED")
	}
	c.Peer = javapeer.Launch(r.t, javapeer.Program{
		Classpath: path, Main: "qiao.Client", Args: []string{app},
		Options: append(options, "-Dservice.default.grouplist="+c.tap.Address()),
	})
	c.Must(command{"op": "action", "name": debitAction})
	c.Must(command{"op": "at", "name": atDB, "url": r.url})
	return c
}

func wanted(step string) bool { return strings.Contains(step, *onlyFlag) }

// step runs one step of the scenario, and records its observations.
func (r *run) step(name string, do func()) {
	r.t.Helper()
	if !wanted(name) {
		return
	}
	began := time.Now()
	r.steps = append(r.steps, observed{step: name})
	r.ids = map[string]string{}
	do()
	r.t.Logf("%s: %s (%.1f s)\n\t%s", r.version, name, time.Since(began).Seconds(),
		strings.Join(r.steps[len(r.steps)-1].lines, "\n\t"))
}

var longNumber = regexp.MustCompile(`\b\d{10,}\b`)

// observe records one line of observation. Branch ids are replaced with B1, B2, … in the order in which they appear.
func (r *run) observe(format string, args ...any) {
	line := longNumber.ReplaceAllStringFunc(fmt.Sprintf(format, args...), func(id string) string {
		if r.ids[id] == "" {
			r.ids[id] = fmt.Sprint("B", len(r.ids)+1)
		}
		return r.ids[id]
	})
	last := &r.steps[len(r.steps)-1]
	last.lines = append(last.lines, line)
}

// tell sends a command to a client, and records the client's result.
func (r *run) tell(label string, c *compatClient, cmd command) javapeer.Answer {
	a := c.Do(cmd)
	r.observe("%s: %s", label, told(a))
	return a
}

func told(a javapeer.Answer) string {
	switch {
	case a.Error != "":
		return "throws " + a.Error
	case a.Outcome != "":
		return a.Outcome
	default:
		return "done"
	}
}

func (r *run) begin(c *compatClient) string { return r.beginNamed(c, "compat", 600_000) }

func (r *run) beginNamed(c *compatClient, name string, timeoutMillis int) string {
	return c.Must(command{"op": "begin", "name": name, "timeout": timeoutMillis}).XID
}

// transient holds the statuses that a transaction leaves without an operator's help.
var transient = map[string]bool{
	"Begin": true, "Committing": true, "CommitRetrying": true, "AsyncCommitting": true, "Rollbacking": true,
	"RollbackRetrying": true, "TimeoutRollbacking": true, "TimeoutRollbackRetrying": true,
}

const settling = 3 * time.Minute

// ends waits until transaction x has settled, and records its final status.
func (r *run) ends(c *compatClient, x string) { r.endsWithin(settling, c, x) }

func (r *run) endsWithin(patience time.Duration, c *compatClient, x string) {
	for deadline := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		a := c.Do(command{"op": "status", "xid": x})
		if !transient[a.Status] || time.Now().After(deadline) {
			r.observe("status in the end: %s", told(a))
			return
		}
	}
}

// await polls a condition until it holds or the timeout passes, and reports whether it held.
func await(timeout time.Duration, holds func() bool) bool {
	for deadline := time.Now().Add(timeout); !holds(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

func (r *run) events(label string, c *compatClient) {
	r.observe("%s: %s", label, strings.Join(c.Must(command{"op": "events"}).Events, ", "))
}

func (r *run) exec(statement string, args ...any) {
	r.t.Helper()
	_, err := r.db.ExecContext(r.t.Context(), statement, args...)
	require.NoError(r.t, err)
}

// money returns the owners and balances of all accounts, as text.
func (r *run) money() string {
	rows, err := r.db.QueryContext(r.t.Context(), "SELECT owner, money FROM account ORDER BY id")
	require.NoError(r.t, err)
	defer func() { require.NoError(r.t, rows.Close()) }()
	var all []string
	for rows.Next() {
		var owner string
		var money int
		require.NoError(r.t, rows.Scan(&owner, &money))
		all = append(all, fmt.Sprint(owner, " ", money))
	}
	require.NoError(r.t, rows.Err())
	return strings.Join(all, ", ")
}

// refill restores the initial accounts and balances.
func (r *run) refill() {
	r.exec("UPDATE account SET money = 100")
	r.exec("DELETE FROM account WHERE id > 2")
}

// undoRows counts the undo records. It omits the markers that a rollback inserts when it finds no undo record.
func (r *run) undoRows() (n int) {
	require.NoError(r.t, r.db.QueryRowContext(r.t.Context(), "SELECT COUNT(*) FROM undo_log WHERE log_status = 0").Scan(&n))
	return n
}

// holdUndo locks the undo record of a transaction, so that its rollback blocks until release is called.
func (r *run) holdUndo(x string) (release func()) {
	tx, err := r.db.BeginTx(context.Background(), nil)
	require.NoError(r.t, err)
	var branch int64
	err = tx.QueryRowContext(r.t.Context(), "SELECT branch_id FROM undo_log WHERE xid = ? FOR UPDATE", x).Scan(&branch)
	require.NoError(r.t, err)
	return func() { require.NoError(r.t, tx.Rollback()) }
}

func sqlOn(source, x string, statements ...string) command {
	return command{"op": "sql", "source": source, "xid": x, "statements": statements}
}

// register returns the command that makes a client send a raw branch registration.
func (r *run) register(x, data string) command {
	return command{"op": "register", "xid": x, "type": "AT", "resource": r.resource, "lock": "account:1", "data": data}
}

func (r *run) lockQuery(x string) command {
	return command{"op": "lock", "xid": x, "type": "AT", "resource": r.resource, "lock": "account:1"}
}

// orderedTo waits until one of the clients has received a phase-two request for transaction x, and returns that
// client's name. It returns "nobody" if the timeout passes first.
func orderedTo(x string, timeout time.Duration, clients ...*compatClient) string {
	name := "nobody"
	await(timeout, func() bool {
		for _, c := range clients {
			for _, s := range c.tap.since(0) {
				if orderOf(s.message) == x {
					name = c.name
					return true
				}
			}
		}
		return false
	})
	return name
}

// orderOf returns the XID of a phase-two request, or "" for any other message.
func orderOf(m protocol.Message) string {
	switch order := m.(type) {
	case *protocol.BranchCommit:
		return order.XID
	case *protocol.BranchRollback:
		return order.XID
	}
	return ""
}
