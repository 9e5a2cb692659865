//go:build linux

package javaclient

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// long has every way to lose a leader meet every step of a transaction.
var long = flag.Bool("long", false, "lose the leader of a cluster at every step of Java's transactions")

// clustered is a cluster of three with Java clients as they come, and a Go service, each
// connected in a way of its own.
type clustered struct {
	tc *testenv.Cluster
	// shop begins and ends transactions, and knows all nodes; stock takes part, under AT and
	// TCC, and knows those that did not lead when it started.
	shop, stock *javapeer.Peer
	// books is the database of stock.
	books *sql.DB
	// bank takes part in Go, and knows one node.
	bank      *client.Client
	accountDB *sql.DB // of bank, in global transactions
	accounts  *sql.DB
}

// anyNode has a Java client ask any node for each request. By default (client.loadBalance.type
// XID) it asks the one whose address is in the XID, and no other while that is listed.
const anyNode = "client.loadBalance.type=RandomLoadBalance"

func startClustered(t *testing.T, settings ...string) *clustered {
	testenv.NeedJava(t)
	// Java cannot repeat a registration, so a stall of a busy machine must not lead to an election.
	w := &clustered{tc: testenv.QiaoCluster(t, append([]string{"--retry-after", "200ms", "--retry-max", "1s"}, testenv.SteadyLeader...)...)}
	_, others := w.tc.Leader()
	var url string
	url, w.books = database(t, testenv.MariaDB(t))
	// As one writes it into service.default.grouplist.
	w.shop = Start(t, strings.Join(w.tc.Addresses(), ";"), "java-shop", settings...)
	w.stock = Start(t, others[0].Address()+";"+others[1].Address(), "java-stock", anyNode)
	w.stock.Must(javapeer.Command{"op": "resource", "name": "debit"})
	w.stock.Must(javapeer.Command{"op": "datasource", "name": "db", "url": url})

	dsn := testenv.MariaDB(t)
	_, w.accounts = database(t, dsn)
	var err error
	w.bank, err = client.Open(t.Context(), client.Config{Addresses: []string{others[1].Address()}, ApplicationID: "go-bank"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, w.bank.Close(context.Background())) })
	w.accountDB, err = datasource.Open(t.Context(), w.bank.RM(), datasource.Config{Driver: "mysql", DSN: dsn})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, w.accountDB.Close()) })
	return w
}

// sale is one transaction of all three.
type sale struct {
	t      *testing.T
	w      *clustered
	xid    string
	branch int64 // of TCC
	before [2]int
}

func (w *clustered) money(t *testing.T) [2]int {
	return [2]int{accounts(t, w.books)["ann"], accounts(t, w.accounts)["ann"]}
}

// begin has the shop begin with Seata's own template.
func (w *clustered) begin(t *testing.T, timeoutMillis int) *sale {
	t.Helper()
	w.stock.Must(javapeer.Command{"op": "events"})
	before := w.money(t)
	w.shop.Write(javapeer.Command{"op": "template", "name": "sale", "timeout": timeoutMillis})
	begun := w.shop.Read()
	require.NotEmpty(t, begun.XID, begun.Error)
	return &sale{t: t, w: w, xid: begun.XID, before: before}
}

// join has all participants do their work; the error is the first's.
func (s *sale) join() error {
	w := s.w
	tried := w.stock.Do(javapeer.Command{"op": "try", "xid": s.xid, "name": "debit"})
	if tried.Error != "" {
		return fmt.Errorf("try: %s", tried.Error)
	}
	s.branch = tried.Branch
	if a := w.stock.Do(javapeer.Command{"op": "sql", "xid": s.xid, "datasource": "db", "statements": []string{
		"UPDATE account SET money = money - 1 WHERE owner = 'ann'",
	}}); a.Error != "" {
		return fmt.Errorf("Java's SQL: %s", a.Error)
	}
	ctx, cancel := context.WithTimeout(xid.NewContext(s.t.Context(), s.xid), patience)
	defer cancel()
	_, err := w.accountDB.ExecContext(ctx, "UPDATE account SET money = money + 1 WHERE owner = 'ann'")
	return err
}

// end lets the shop's business end, well or not, and returns what the template says.
func (s *sale) end(well bool) javapeer.Answer {
	s.ending(well)
	return s.w.shop.Read()
}

func (s *sale) ending(well bool) {
	s.w.shop.Write(javapeer.Command{"op": map[bool]string{true: "end", false: "fail"}[well]})
}

// check waits until the transaction has ended, and compares all books with one another and
// with what the client was told.
func (s *sale) check(told javapeer.Answer, joined bool) (committed bool) {
	t := s.t
	w := s.w
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	status, err := w.bank.TM().Wait(ctx, s.xid)
	require.NoError(t, err, "%s, of which the client was told %+v", s.xid, told)
	committed = status == protocol.StatusCommitted
	if told.Outcome == "committed" {
		require.True(t, committed, "%s ended as %v, and the client was told that it is committed", s.xid, status)
	}
	want := s.before
	event := "cancel"
	if committed {
		require.True(t, joined, "committed without all participants")
		want = [2]int{s.before[0] - 1, s.before[1] + 1}
		event = "confirm"
	}
	require.Eventually(t, func() bool { return undoRows(t, w.books)+undoRows(t, w.accounts) == 0 }, patience, 20*time.Millisecond)
	require.Equal(t, want, w.money(t), "%s ended as %v", s.xid, status)
	if s.branch != 0 {
		require.Contains(t, w.stock.Must(javapeer.Command{"op": "events"}).Events, fmt.Sprint(event, " ", s.branch))
	}
	return committed
}

// Java clients as they come work with a cluster: whatever node each of them knows, and
// when the leader goes.
func TestJavaClientsOfACluster(t *testing.T) {
	t.Parallel()
	w := startClustered(t, anyNode)
	t.Run("each knows other nodes", func(t *testing.T) {
		for _, well := range []bool{false, true} {
			s := w.begin(t, ample)
			require.NoError(t, s.join())
			told := s.end(well)
			require.Equal(t, map[bool]string{true: "committed", false: "RollbackDone"}[well], told.Outcome, told.Error)
			require.Equal(t, well, s.check(told, true))
		}
	})
	t.Run("begun over one node, ended over another", func(t *testing.T) {
		x := begin(w.shop)
		require.Equal(t, "Committed", w.stock.Must(javapeer.Command{"op": "commit", "xid": x}).Status)
		x = begin(w.stock)
		require.Equal(t, "Rollbacked", w.shop.Must(javapeer.Command{"op": "rollback", "xid": x}).Status)
	})
	t.Run("a registration that nobody answers fails", w.testUnknownRegistration)
	if !*long {
		t.Run("killed before the decision", func(t *testing.T) { w.testLeaderLost(t, killed, beforeDecision, true) })
		t.Run("stopped in the decision", func(t *testing.T) { w.testLeaderLost(t, stopped, inDecision, true) })
		return
	}
	w.loseLeaders(t, killed, stopped, frozen)
	// Five times Java would wait 30 s for a frozen node whose address is in the XID.
	t.Run("as Java comes", func(t *testing.T) { startClustered(t).loseLeaders(t, killed, stopped) })
}

// testUnknownRegistration: the leader may have registered the branch, and nobody can say.
// Java has no key by which to ask again, so that its client must hear of a failure.
func (w *clustered) testUnknownRegistration(t *testing.T) {
	const unheard = "may have carried out the request"
	var s *sale
	var err error
	for range 20 {
		s = w.begin(t, ample)
		leader, _ := w.tc.Leader()
		leader.Freeze()
		err = s.join()
		leader.Thaw()
		if err != nil && strings.Contains(err.Error(), unheard) {
			break
		}
		// On a busy machine another node may lead before the request is on its way. It need not know the transaction, which had
		// no branch yet.
		told := s.end(err == nil)
		require.True(t, err != nil || told.Outcome == "committed", "%+v", told)
	}
	require.ErrorContains(t, err, unheard)
	told := s.end(false)
	require.Equal(t, "RollbackDone", told.Outcome, told.Error)
	require.False(t, s.check(told, false))
}

// step is when the leader goes.
type step string

const (
	beforeBranches step = "before the branches"
	beforeDecision step = "before the decision"
	inDecision     step = "in the decision"
	afterDecision  step = "after the decision"
)

// loss is how it goes, and comes back.
type loss struct {
	name       string
	lose, back func(*testenv.Coordinator)
}

var (
	killed  = loss{"killed", (*testenv.Coordinator).Kill, (*testenv.Coordinator).Restart}
	stopped = loss{"stopped", (*testenv.Coordinator).Stop, (*testenv.Coordinator).Restart}
	frozen  = loss{"frozen", (*testenv.Coordinator).Freeze, (*testenv.Coordinator).Thaw}
)

func (w *clustered) loseLeaders(t *testing.T, losses ...loss) {
	for _, how := range losses {
		for _, when := range []step{beforeBranches, beforeDecision, inDecision, afterDecision} {
			for _, well := range []bool{true, false} {
				t.Run(fmt.Sprint(how.name, " ", when, " ", well), func(t *testing.T) { w.testLeaderLost(t, how, when, well) })
			}
		}
	}
}

func (w *clustered) testLeaderLost(t *testing.T, how loss, when step, well bool) {
	began := time.Now()
	leader, _ := w.tc.Leader()
	at := func(s step) {
		if s == when {
			how.lose(leader)
		}
	}
	s := w.begin(t, 20_000) // a client may give up, and nobody decide
	at(beforeBranches)
	err := s.join()
	at(beforeDecision)
	s.ending(well && err == nil)
	at(inDecision)
	told := w.shop.Read()
	at(afterDecision)
	answered := time.Since(began)
	how.back(leader) // somebody may know this node only
	committed := s.check(told, err == nil)
	t.Logf("participants: %v; the client was told %s (%s) after %v; committed: %v, after %v",
		err, told.Outcome, told.Error, answered.Round(time.Millisecond), committed, time.Since(began).Round(time.Millisecond))
}
