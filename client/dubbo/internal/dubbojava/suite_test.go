//go:build linux

package dubbojava

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	dubboclient "dubbo.apache.org/dubbo-go/v3/client"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

const (
	// These environment variables pass the Java class path and the flag -long to the test process in the network
	// namespace.
	classpathVariable = "QIAO_TEST_DUBBO_CLASSPATH"
	longVariable      = "QIAO_TEST_DUBBO_LONG"
	// patience is the timeout of every wait for an event that must happen.
	patience = 4 * time.Minute
	// balance is the initial money of every owner, in each database.
	balance = 1000
	owners  = 100
)

// These are the ports of both services. They can be fixed, because the test has its own network namespace.
var (
	javaPorts = map[string]int{constant.DubboProtocol: 20880, constant.TriProtocol: 50051}
	goPorts   = map[string]int{constant.DubboProtocol: 20881, constant.TriProtocol: 50052}
)

// These are the modes of the branch in the called service.
const (
	modeAT  = "AT"
	modeTCC = "TCC"
)

// world is a test environment with one coordinator, a Java provider and a Go provider. Each provider has its own
// database. The Java service is also a consumer. The Go consumer is the test process, which has a third database.
type world struct {
	t        *testing.T
	tc       *testenv.Coordinator
	java     *javapeer.Peer
	program  javapeer.Program
	provider *provider
	app      *client.Client
	home     *sql.DB
	// books maps "java", "go" and "home" to connections that access these databases outside of global transactions.
	books map[string]*sql.DB
	// services holds the connections to the Java services, by protocol and interface.
	services map[string]*dubboclient.Connection
	// transfers lists all transfers that were opened.
	transfers []*transfer
}

var long = flag.Bool("long", false, "also run the slow tests: kills of the Java service, more versions of Seata, and generated purchases")

// All scenarios share one environment, because a JVM takes seconds to start.
func TestDubboJava(t *testing.T) {
	if !testenv.InNamespace() {
		testenv.NeedJava(t)
		classpath, err := javapeer.Compile("java", "java/src/main/java")
		require.NoError(t, err)
		testenv.RunInNamespace(t, classpathVariable+"="+classpath, fmt.Sprint(longVariable, "=", *long), testenv.QiaoVariable+"="+testenv.QiaoProgram(t))
		return
	}
	w := newWorld(t)
	for _, by := range []string{"java", "go"} {
		t.Run("begun by "+by, func(t *testing.T) { w.testPlain(t, by) })
	}
	t.Run("odd attachments", w.testOddAttachments)
	t.Run("Java in the middle", w.testMiddle)
	t.Run("generic calls", w.testGeneric)
	t.Run("Java's exceptions", w.testExceptions)
	t.Run("errors of Protobuf services", w.testProtobufErrors)
	// This runs before any process is killed, because dubbo-go's calls fail as long as its pool has dead sessions.
	t.Run("outside of a transaction", w.testOutside)
	t.Run("the Go provider is killed between the phases", w.testGoKilled)
	t.Run("the coordinator is restarted between the phases", w.testRestarted)
	if os.Getenv(longVariable) == "true" { // samples/shop/play kills a Java provider in every run.
		t.Run("the Java provider is killed between the phases", w.testJavaKilled)
	}
	w.checkFinalState(t)
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, tc: testenv.Qiao(t, "--retry-after", "100ms", "--retry-max", "1s"), books: map[string]*sql.DB{}}
	dsns := map[string]string{}
	for _, side := range []string{"java", "go", "home"} {
		dsns[side] = w.makeBooks(side)
	}
	w.provider = startProvider(t, providerConfig{Coordinator: w.tc.Address(), DSN: dsns["go"], Ports: goPorts})
	w.program = javapeer.Program{
		Classpath: os.Getenv(classpathVariable), Main: "qiao.dubbo.Service",
		Options: []string{
			"-Dspring.datasource.url=" + testenv.JDBC(t, dsns["java"]), "-Dseata.service.grouplist.default=" + w.tc.Address(),
			"-Ddubbo.protocols.dubbo.host=" + testenv.NamespaceAddress, "-Ddubbo.protocols.tri.host=" + testenv.NamespaceAddress,
		},
	}
	w.java = javapeer.Launch(t, w.program)
	var err error
	w.app, err = client.Open(t.Context(), client.Config{Addresses: []string{w.tc.Address()}, ApplicationID: "dubbo-go-consumer"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, w.app.Close(context.Background())) })
	w.home, err = open(t.Context(), w.app, dsns["home"])
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, w.home.Close()) })
	w.services = map[string]*dubboclient.Connection{}
	for over := range javaPorts {
		for _, service := range []string{bankInterface, walletInterface} {
			w.services[over+service] = dial(t, over, service)
		}
	}
	return w
}

// makeBooks creates the database of one side, with its tables and accounts.
func (w *world) makeBooks(side string) (dsn string) {
	dsn = testenv.MariaDB(w.t)
	db, err := sql.Open("mysql", dsn)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { assert.NoError(w.t, db.Close()) })
	w.books[side] = db
	require.NoError(w.t, datasource.CreateUndoTable(w.t.Context(), db, datasource.MySQL))
	ddl, err := os.ReadFile("../../../../script/client/tcc/db/mysql.sql")
	require.NoError(w.t, err)
	var rows []string
	for i := range owners {
		rows = append(rows, fmt.Sprintf("('owner%d', %d, 0)", i, balance))
	}
	statements := append(strings.Split(string(ddl), ";"),
		"CREATE TABLE account (owner VARCHAR(20) PRIMARY KEY, money BIGINT NOT NULL, held BIGINT NOT NULL)",
		"INSERT INTO account (owner, money, held) VALUES "+strings.Join(rows, ", "))
	for _, statement := range statements {
		if strings.TrimSpace(statement) != "" {
			_, err := db.ExecContext(w.t.Context(), statement)
			require.NoError(w.t, err, statement)
		}
	}
	return dsn
}

func address(over string, ports map[string]int) string {
	return fmt.Sprintf("%s://%s:%d", over, testenv.NamespaceAddress, ports[over])
}

// transfer is a global transaction that moves money from the initiator's database to the other side's database. Both
// accounts have the same owner.
type transfer struct {
	initiator, protocol, mode string
	commit                    bool
	owner                     string
	xid                       string
	// tx is the transaction, if Go began the transfer.
	tx *tm.Tx
}

const amount = 10

func (f *transfer) String() string {
	end := map[bool]string{true: "committed", false: "rolled back"}[f.commit]
	return fmt.Sprintf("%s over %s, begun by %s, %s (%s)", f.mode, f.protocol, f.initiator, end, f.xid)
}

// open begins a transfer, and runs phase one of both branches.
func (w *world) open(t *testing.T, by, over, mode string, commit bool) *transfer {
	t.Helper()
	f := &transfer{initiator: by, protocol: over, mode: mode, commit: commit, owner: fmt.Sprintf("owner%d", len(w.transfers))}
	require.Less(t, len(w.transfers), owners)
	w.transfers = append(w.transfers, f)
	var calleeXID string
	if by == "java" {
		a := w.java.Do(javapeer.Command{
			"op": "open", "bank": address(over, goPorts), "mode": mode, "owner": f.owner, "money": amount,
		})
		require.Empty(t, a.Error, "%s", f)
		f.xid, calleeXID, _ = strings.Cut(a.XID, " ")
	} else {
		calleeXID = w.beginInGo(t, f)
	}
	require.Equal(t, f.xid, calleeXID, "%s: the other side takes part in it", f)
	return f
}

func (w *world) beginInGo(t *testing.T, f *transfer) (calleeXID string) {
	t.Helper()
	var err error
	f.tx, err = w.app.TM().Begin(t.Context(), tm.Options{Name: "go-transfer", Timeout: 10 * time.Minute})
	require.NoError(t, err)
	f.xid = f.tx.XID()
	ctx := xid.NewContext(t.Context(), f.xid)
	require.NoError(t, expectOneRow(w.home.ExecContext(ctx, "UPDATE account SET money = money - ? WHERE owner = ?", amount, f.owner)))
	if f.mode == modeTCC {
		calleeXID, err = w.call(ctx, f.protocol, walletInterface, "reserve", &dubbo.BusinessActionContext{}, f.owner, int64(amount))
	} else {
		calleeXID, err = w.call(ctx, f.protocol, bankInterface, "add", f.owner, int64(amount))
	}
	require.NoError(t, err, "%s", f)
	return calleeXID
}

// dial connects to a Java service. Each connection has its own client, because dubbo-go's dials on one client write to
// the same options. Triple takes its timeout from the client, and the protocol dubbo takes it from the call.
func dial(t *testing.T, over, service string) *dubboclient.Connection {
	t.Helper()
	return dialAddress(t, address(over, javaPorts), service)
}

func dialAddress(t *testing.T, url, service string) *dubboclient.Connection {
	t.Helper()
	options := []dubboclient.ReferenceOption{
		dubboclient.WithInterface(service), dubboclient.WithURL(url), dubboclient.WithFilter(dubbo.ConsumerFilter),
		dubboclient.WithSerialization(constant.Hessian2Serialization),
	}
	if strings.HasPrefix(url, constant.TriProtocol+":") {
		options = append(options, dubboclient.WithProtocolTriple())
	} else {
		options = append(options, dubboclient.WithProtocolDubbo())
	}
	c, err := dubboclient.NewClient(dubboclient.SetClientApplication(application()), dubboclient.WithClientRequestTimeout(time.Minute))
	require.NoError(t, err)
	conn, err := c.NewService(&withoutIDL{}, options...)
	require.NoError(t, err)
	return conn
}

// withoutIDL indicates to dubbo-go that a service is not defined by an IDL.
type withoutIDL struct{}

// call calls a method of a Java service.
func (w *world) call(ctx context.Context, over, service, method string, args ...any) (reply string, err error) {
	err = w.services[over+service].CallUnary(ctx, args, &reply, method, dubboclient.WithCallRequestTimeout(time.Minute))
	return reply, err
}

// end commits or rolls back a transfer. When it returns, the decision is final, but some branches may not have received
// it yet.
func (w *world) end(t *testing.T, f *transfer) {
	t.Helper()
	switch {
	case f.initiator == "java":
		a := w.java.Do(javapeer.Command{"op": "close", "xid": f.xid, "fail": !f.commit})
		if f.commit {
			assert.Empty(t, a.Error, "%s", f)
		} else {
			assert.Contains(t, a.Error, "the business failed", "%s", f)
		}
	case f.commit:
		assert.NoError(t, f.tx.Commit(t.Context()), "%s", f)
	default:
		assert.NoError(t, f.tx.Rollback(t.Context()), "%s", f)
	}
}

// check waits until the coordinator and both databases show the expected outcome of a transfer.
func (w *world) check(t *testing.T, f *transfer) {
	t.Helper()
	payer := "home"
	payee := "java"
	want := balance
	if f.initiator == "java" {
		payer, payee = "java", "go"
	}
	status := protocol.StatusRollbacked
	if f.commit {
		status = protocol.StatusCommitted
		want = balance - amount
	}
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		got, err := w.app.TM().Status(t.Context(), f.xid)
		require.NoError(c, err)
		assert.Equal(c, status.String(), got.String())
	}, patience, 10*time.Millisecond, "the end of %s", f)
	assert.Equal(t, fmt.Sprint(want, " ", 0), w.account(t, payer, f.owner), "%s: the account at %s", f, payer)
	assert.Equal(t, fmt.Sprint(2*balance-want, " ", 0), w.account(t, payee, f.owner), "%s: the account at %s", f, payee)
}

// account returns an owner's money and held amount, separated by a space.
func (w *world) account(t *testing.T, side, owner string) string {
	t.Helper()
	var money, held int64
	require.NoError(t, w.books[side].QueryRow("SELECT money, held FROM account WHERE owner = ?", owner).Scan(&money, &held))
	return fmt.Sprint(money, " ", held)
}

// openAll opens one transfer for each protocol, mode and decision.
func (w *world) openAll(t *testing.T, by string) (all []*transfer) {
	t.Helper()
	for _, over := range []string{constant.DubboProtocol, constant.TriProtocol} {
		for _, mode := range []string{modeAT, modeTCC} {
			for _, commit := range []bool{true, false} {
				all = append(all, w.open(t, by, over, mode, commit))
			}
		}
	}
	return all
}

// awaitNoUndoRecords waits until the database of a side has no undo records left. It ignores the marker that Seata's client
// leaves if a killed coordinator repeats a rollback.
func (w *world) awaitNoUndoRecords(t *testing.T, side string) {
	t.Helper()
	assert.Eventually(t, func() bool {
		var n int
		return w.books[side].QueryRow("SELECT COUNT(*) FROM undo_log WHERE log_status = 0").Scan(&n) == nil && n == 0
	}, patience, 20*time.Millisecond, "no undo record is left at %s", side)
}

// checkFinalState checks the databases and all transfers at the end of the test.
func (w *world) checkFinalState(t *testing.T) {
	for side := range w.books {
		w.awaitNoUndoRecords(t, side)
	}
	var total, held int64
	for side, db := range w.books {
		var money, holding int64
		require.NoError(t, db.QueryRow("SELECT SUM(money), SUM(held) FROM account").Scan(&money, &holding), side)
		total, held = total+money, held+holding
	}
	assert.EqualValues(t, 3*owners*balance, total, "money is neither made nor lost")
	assert.Zero(t, held, "nothing is held any more")
	for _, f := range w.transfers {
		w.check(t, f)
	}
}
