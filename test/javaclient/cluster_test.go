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

// long enables the slow cases, such as every way of losing a leader at every step of a transaction.
var long = flag.Bool("long", false, "lose the leader of a cluster at every step of Java's transactions")

// clustered is a three-node cluster with two unmodified Java clients and a Go service. Each of them knows a different
// set of nodes.
type clustered struct {
	tc *testenv.Cluster
	// shop begins and ends transactions, and knows all nodes. stock takes part with AT and TCC branches, and knows only
	// the nodes that were followers when it started.
	shop, stock *javapeer.Peer
	// books is the database of stock.
	books *sql.DB
	// bank is a Go participant that knows only one node.
	bank      *client.Client
	accountDB *sql.DB // bank's data source for global transactions
	accounts  *sql.DB
	// wasFrozen is set once a test has frozen a leader. Until then, every begin must succeed at the first attempt.
	wasFrozen bool
}

// anyNode is the setting that lets a Java client send each request to any node. By default
// (client.loadBalance.type=XID), the client uses only the node whose address is in the XID, as long as that node is
// listed.
const anyNode = "client.loadBalance.type=RandomLoadBalance"

func startClustered(t *testing.T, settings ...string) *clustered {
	testenv.NeedJava(t)
	// Java cannot repeat a registration, so a stall of a busy machine must not lead to an election.
	w := &clustered{tc: testenv.QiaoCluster(t, append([]string{"--retry-after", "200ms", "--retry-max", "1s"}, testenv.SteadyLeader...)...)}
	_, others := w.tc.Leader()
	var url string
	url, w.books = database(t, testenv.MariaDB(t))
	// The addresses have the format of the setting service.default.grouplist.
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

// sale is one global transaction of shop, stock and bank.
type sale struct {
	t      *testing.T
	w      *clustered
	xid    string
	branch int64 // the id of the TCC branch
	before [2]int
}

func (w *clustered) money(t *testing.T) [2]int {
	return [2]int{accounts(t, w.books)["ann"], accounts(t, w.accounts)["ann"]}
}

// begin makes shop begin a transaction with Seata's own transaction template.
//
// A leader that was frozen for longer than its lease may disconnect its clients just after it thaws. Seata's template
// repeats a commit or a rollback that fails for this reason, but not a begin, so this method repeats it.
func (w *clustered) begin(t *testing.T, timeoutMillis int) *sale {
	t.Helper()
	w.stock.Must(javapeer.Command{"op": "events"})
	before := w.money(t)
	const maxAttempts = 5
	for attempt := 1; ; attempt++ {
		w.shop.Write(javapeer.Command{"op": "template", "name": "sale", "timeout": timeoutMillis})
		begun := w.shop.Read()
		if begun.XID != "" {
			return &sale{t: t, w: w, xid: begun.XID, before: before}
		}
		require.True(t, w.wasFrozen && attempt < maxAttempts, "attempt %d to begin failed: %s", attempt, begun.Error)
		t.Logf("attempt %d to begin failed after a leader was frozen: %s", attempt, begun.Error)
	}
}

// join makes all participants do their work, and stops at the first error.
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

// end makes shop's business function succeed or fail, and returns the outcome that the template reports.
func (s *sale) end(succeed bool) javapeer.Answer {
	s.ending(succeed)
	return s.w.shop.Read()
}

func (s *sale) ending(well bool) {
	s.w.shop.Write(javapeer.Command{"op": map[bool]string{true: "end", false: "fail"}[well]})
}

// check waits until the transaction has ended. It then checks that the participants' data agree with each other, and
// with the outcome that the client was given.
func (s *sale) check(reported javapeer.Answer, joined bool) (committed bool) {
	t := s.t
	w := s.w
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	status, err := w.bank.TM().Wait(ctx, s.xid)
	require.NoError(t, err, "%s, of which the client was told %+v", s.xid, reported)
	committed = status == protocol.StatusCommitted
	if reported.Outcome == "committed" {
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

// Unmodified Java clients must work with a cluster, whichever nodes they know, and also when the leader is lost.
func TestJavaClientsOfACluster(t *testing.T) {
	t.Parallel()
	w := startClustered(t, anyNode)
	t.Run("each knows other nodes", func(t *testing.T) {
		for _, succeed := range []bool{false, true} {
			s := w.begin(t, ampleTimeoutMillis)
			require.NoError(t, s.join())
			told := s.end(succeed)
			wantOutcome := "RollbackDone"
			if succeed {
				wantOutcome = "committed"
			}
			require.Equal(t, wantOutcome, told.Outcome, told.Error)
			require.Equal(t, succeed, s.check(told, true))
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
	// The frozen leader is left out. With default settings, Java would wait five times 30 s for a frozen node whose
	// address is in the XID.
	t.Run("as Java comes", func(t *testing.T) { startClustered(t).loseLeaders(t, killed, stopped) })
}

// testUnknownRegistration covers a registration with an unknown outcome: the leader may or may not have stored the
// branch. Java has no idempotency key with which to repeat the request, so the Java client must get an error.
func (w *clustered) testUnknownRegistration(t *testing.T) {
	const unheard = "may have carried out the request"
	var s *sale
	var err error
	for range 20 {
		s = w.begin(t, ampleTimeoutMillis)
		leader, _ := w.tc.Leader()
		leader.Freeze()
		w.wasFrozen = true
		err = s.join()
		leader.Thaw()
		if err != nil && strings.Contains(err.Error(), unheard) {
			break
		}
		// On a busy machine, another node may become the leader before the request is sent. That node may not know the
		// transaction, which had no branch yet.
		told := s.end(err == nil)
		require.True(t, err != nil || told.Outcome == "committed", "%+v", told)
	}
	require.ErrorContains(t, err, unheard)
	told := s.end(false)
	require.Equal(t, "RollbackDone", told.Outcome, told.Error)
	require.False(t, s.check(told, false))
}

// step is the point of a transaction at which the leader is lost.
type step string

const (
	beforeBranches step = "before the branches"
	beforeDecision step = "before the decision"
	inDecision     step = "in the decision"
	afterDecision  step = "after the decision"
)

// loss is one way to lose the leader, and to bring the node back.
type loss struct {
	name          string
	lose, restore func(*testenv.Coordinator)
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

func (w *clustered) testLeaderLost(t *testing.T, leaderLoss loss, when step, succeed bool) {
	began := time.Now()
	leader, _ := w.tc.Leader()
	at := func(s step) {
		if s == when {
			leaderLoss.lose(leader)
		}
	}
	s := w.begin(t, 20_000) // a short timeout, because a client may give up without a decision
	at(beforeBranches)
	err := s.join()
	at(beforeDecision)
	s.ending(succeed && err == nil)
	at(inDecision)
	told := w.shop.Read()
	at(afterDecision)
	answered := time.Since(began)
	leaderLoss.restore(leader) // a participant may know only this node
	committed := s.check(told, err == nil)
	t.Logf("participants: %v; the client was told %s (%s) after %v; committed: %v, after %v",
		err, told.Outcome, told.Error, answered.Round(time.Millisecond), committed, time.Since(began).Round(time.Millisecond))
}
