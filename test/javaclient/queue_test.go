//go:build linux

package javaclient

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

var allStacks = flag.Bool("all-stacks", false, "test the starter on every stack, with Dubbo and Nacos, and its queue with each ORM and database")

const oldestSeata, newestSeata = "2.1.0", "2.6.0"

// lease is how long a reservation lasts if it is not released.
const lease = 10 * time.Second

// TestStarterQueuesForRows runs a Spring service with Qiao's starter, and default settings, beside a Go service.
func TestStarterQueuesForRows(t *testing.T) {
	t.Parallel()
	for _, orm := range []string{"mybatis", "jpa"} {
		for _, database := range []string{"MariaDB", "MySQL", "PostgreSQL"} {
			for _, seata := range []string{newestSeata, oldestSeata} {
				on := stockStack{orm, database, seata}
				t.Run(on.String(), func(t *testing.T) {
					if on != (stockStack{"mybatis", "MariaDB", newestSeata}) && !*allStacks {
						testenv.LeftTo(t, "make starter")
					}
					testQueue(t, on)
				})
			}
		}
	}
}

type queueTest struct {
	*stock
	java     string
	operator *operator.Client
}

func testQueue(t *testing.T, on stockStack) {
	s := openStock(t, on)
	q := startQueueTest(t, s)
	t.Run("keys", q.testKeys)
	t.Run("orders", q.testOrders)
	t.Run("snapshot", q.testSnapshot)
	t.Run("errors", q.testErrors)
	t.Run("release", q.testRelease)
	t.Run("limit", q.testLimit)
	t.Run("deadlock", q.testDeadlock)
	t.Run("no queue", q.testNoQueue)
	t.Run("connection for the rollback", q.testSpareConnection)
	t.Run("burst", q.testBurst)
	t.Run("large batch", q.testLargeBatch)
	t.Run("one row", q.testOneRow)

	// These tests check that waiters outlast another order. On a busy machine that order needs more than the default 3 s.
	patient := startQueueTest(t, s, "-Dqiao.lock-wait=10s")
	t.Run("unrelated transactions", patient.testUnrelated)
	t.Run("unknown deadline", patient.testUnknownDeadline)
	s.checkBooks(t)
}

// startQueueTest starts a Java service and warms it up, because a first request is slow enough to make others time out.
func startQueueTest(t *testing.T, s *stock, options ...string) queueTest {
	q := queueTest{s, s.startJava(t, true, options...), &operator.Client{Server: s.tc.Address()}}
	for _, style := range orderStyles {
		require.Empty(t, s.sell(t.Context(), s.inJava(q.java), onOneRow(1, style, 0, times(3))).failures, style)
	}
	return q
}

var orderStyles = []string{"autocommit", "transactional", "for-update", "by-owner"}

func times(n int64) func() bool {
	var done atomic.Int64
	return func() bool { return done.Add(1) <= n }
}

// sqlStep is a statement for Java to run. It is a prepared statement if it has arguments, and a batch if it has several
// lists of arguments.
type sqlStep struct {
	SQL       string  `json:"sql"`
	Arguments [][]any `json:"arguments"`
}

func text(sql string) sqlStep                            { return sqlStep{SQL: sql} }
func withArguments(sql string, arguments ...any) sqlStep { return sqlStep{sql, [][]any{arguments}} }

func committed(steps ...sqlStep) []sqlStep {
	return slices.Concat([]sqlStep{text("BEGIN")}, steps, []sqlStep{text("COMMIT")})
}

func debitOf(id int) sqlStep {
	return withArguments("UPDATE account SET money = money - 1 WHERE id = ?", id)
}

// outcome holds the first value of each query, and the row count of every other statement.
type outcome struct {
	results []string
	err     error
}

// start makes Java run steps in the background, inside the global transaction x unless x is empty.
func (q queueTest) start(t *testing.T, path, x string, steps []sqlStep) <-chan outcome {
	body, err := json.Marshal(steps)
	require.NoError(t, err)
	done := make(chan outcome, 1)
	go func() {
		var o outcome
		answer, err := q.post(xid.NewContext(t.Context(), x), q.java+path, bytes.NewReader(body))
		if err != nil {
			done <- outcome{err: err}
			return
		}
		o.err = json.Unmarshal(answer, &o.results)
		done <- o
	}()
	return done
}

func (q queueTest) run(t *testing.T, tx *tm.Tx, steps ...sqlStep) <-chan outcome {
	return q.start(t, "/statements", tx.XID(), steps)
}

// begin returns a new transaction, which is rolled back at the end of the test unless it has already ended.
func (q queueTest) begin(t *testing.T) *tm.Tx {
	tx, err := q.app.TM().Begin(t.Context(), tm.Options{Name: t.Name()})
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = tx.Rollback(context.Background()) // fails if it has committed
		_, err := q.app.TM().Wait(context.Background(), tx.XID())
		assert.NoError(t, err)
	})
	return tx
}

// hold returns a transaction in which Java has run steps.
func (q queueTest) hold(t *testing.T, steps ...sqlStep) *tm.Tx {
	tx := q.begin(t)
	require.NoError(t, (<-q.run(t, tx, committed(steps...)...)).err)
	return tx
}

// awaitWaiters waits until the coordinator's lock queue has at least n waiters, and returns them.
func (q queueTest) awaitWaiters(t *testing.T, n int) (waits []operator.Wait) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		page, err := q.operator.Waits(t.Context())
		require.NoError(c, err)
		waits = page.Items
		require.GreaterOrEqual(c, len(waits), n)
	}, time.Minute, 5*time.Millisecond)
	return waits
}

// testKeys checks that statements wait for the lock that Seata has registered for a row. A statement that locked the
// row in the database during the wait would fail when the holder rolls back.
func (q queueTest) testKeys(t *testing.T) {
	q.exec(t, "CREATE TABLE line (shop INT, item BIGINT, n INT, PRIMARY KEY (shop, item))")
	q.exec(t, "INSERT INTO line VALUES (1, 2, 0), (2, 1, 0)")
	q.exec(t, "CREATE TABLE price (code VARCHAR(9), day DATE, n INT, PRIMARY KEY (code, day))")
	q.exec(t, "INSERT INTO price VALUES ('Abc', '2024-05-06', 0)")
	const debit = "UPDATE account SET money = money - 1 WHERE "
	line := withArguments("UPDATE line SET n = n + 1 WHERE item = ? AND shop = ?", 2, 1)
	price := text("UPDATE price SET n = n + 1 WHERE code = 'Abc'")
	cases := map[string]struct {
		held   sqlStep
		waiter []sqlStep
		want   []string
	}{
		"literal":         {debitOf(2), committed(text(debit + "id = 2")), []string{"1"}},
		"autocommit":      {debitOf(2), []sqlStep{debitOf(2)}, []string{"1"}},
		"later statement": {debitOf(2), committed(debitOf(3), debitOf(2)), []string{"1", "1"}},
		"more conditions": {debitOf(2), committed(withArguments(debit+"money > ? AND id = ? AND owner <> LOWER('X')", -1, 2)), []string{"1"}},
		"other column":    {debitOf(2), committed(withArguments(debit+"owner = ?", "owner2")), []string{"1"}},
		"key as text":     {debitOf(2), committed(text(debit + "id = '02'")), []string{"1"}},
		"list":            {debitOf(3), committed(withArguments(debit+"id IN (?, ?)", 2, 3)), []string{"2"}},
		"batch":           {debitOf(3), committed(sqlStep{debit + "id = ?", [][]any{{2}, {3}}}), []string{"2"}},
		"batch by owner":  {debitOf(3), committed(sqlStep{debit + "owner = ?", [][]any{{"owner2"}, {"owner3"}}}), []string{"2"}},
		"delete":          {debitOf(2), committed(withArguments("DELETE FROM account WHERE id = ?", 2)), []string{"1"}},
		"for update":      {debitOf(2), committed(withArguments("SELECT a.money FROM account a WHERE a.id = ? FOR UPDATE", 2)), []string{"0"}},
		"limit":           {debitOf(2), committed(withArguments("SELECT money FROM account WHERE id > ? ORDER BY id LIMIT 1 FOR UPDATE", 1)), []string{"0"}},
		"composite key":   {line, committed(line), []string{"1"}},
		"text and date":   {price, committed(price), []string{"1"}},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			holder, waiter := q.hold(t, c.held), q.begin(t)
			done := q.run(t, waiter, c.waiter...)
			wait := q.awaitWaiters(t, 1)[0]
			assert.Equal(t, []string{waiter.XID(), holder.XID()}, []string{wait.XID, wait.For})
			require.NoError(t, holder.Rollback(t.Context()))
			assert.Equal(t, outcome{results: c.want}, <-done)
		})
	}
}

// reserve reserves an account's row for a Go transaction, and returns the function that releases the reservation.
func (q queueTest) reserve(t *testing.T, account int) (release func()) {
	resource, _, _ := strings.Cut(q.jdbc, "?")
	queue := q.app.RM().(rm.LockReserver)
	turn := rm.Reservation{XID: q.begin(t).XID(), ResourceID: resource, LockKey: fmt.Sprint("account:", account), Holder: "go", Wait: lease / 2}
	require.NoError(t, queue.ReserveLocks(t.Context(), turn))
	return func() { queue.ReleaseLocks(t.Context(), turn) }
}

// testOrders checks that the ORM's statements wait for a Go transaction's reservation. Seata's polling alone would
// barge ahead of it.
func (q queueTest) testOrders(t *testing.T) {
	for _, style := range orderStyles {
		t.Run(style, func(t *testing.T) {
			release := q.reserve(t, 1)
			done := make(chan error, 1)
			go func() { done <- q.inJava(q.java)(t.Context(), order{style: style, account: 1}) }()
			q.awaitWaiters(t, 1)
			release()
			require.NoError(t, <-done)
			q.sold.Add(1)
			q.checkBooks(t)
		})
	}
}

// testSnapshot checks that a transaction that has waited for one row sees the changes that were committed to other rows
// during the wait.
func (q queueTest) testSnapshot(t *testing.T) {
	holder := q.hold(t, debitOf(2), debitOf(3))
	steps := []sqlStep{text("UPDATE account SET money = money - 1 WHERE owner = 'owner2'"), text("SELECT money FROM account WHERE id = 3")}
	done := q.run(t, q.begin(t), committed(steps...)...)
	q.awaitWaiters(t, 1)
	require.NoError(t, holder.Rollback(t.Context()))
	assert.Equal(t, outcome{results: []string{"1", "0"}}, <-done)
}

// testErrors checks that the application gets the statement's own error, not the error of an aborted transaction.
func (q queueTest) testErrors(t *testing.T) {
	o := <-q.run(t, q.begin(t), committed(text("UPDATE account SET money = 1 WHERE colour = 'red'"))...)
	require.ErrorContains(t, o.err, "colour")
	assert.NotContains(t, o.err.Error(), "aborted")
}

// testRelease checks that reserved rows that no branch has locked are released when the local transaction ends,
// although the global transaction is still open.
func (q queueTest) testRelease(t *testing.T) {
	lock := text("SELECT money FROM account WHERE id = 2 FOR UPDATE")
	miss := text("UPDATE account SET money = 1 WHERE id = 2 AND money > 5")
	for name, steps := range map[string][]sqlStep{
		"read":            committed(lock),
		"read, and write": committed(lock, debitOf(3)),
		"autocommit":      {lock},
		"no match":        committed(debitOf(3), miss),
		"rollback":        {text("BEGIN"), debitOf(2), text("ROLLBACK")},
		"close":           {text("BEGIN"), debitOf(2)},
	} {
		t.Run(name, func(t *testing.T) {
			require.NoError(t, (<-q.run(t, q.begin(t), steps...)).err)
			q.reserve(t, 2)
		})
	}
}

// testLimit checks that a statement runs once it has waited for the queue's time limit. Seata's own lock check then
// fails it or lets it pass.
func (q queueTest) testLimit(t *testing.T) {
	q.hold(t, debitOf(2))
	began := time.Now()
	hit := q.run(t, q.begin(t), committed(debitOf(2))...)
	miss := q.run(t, q.begin(t), committed(text("UPDATE account SET money = 1 WHERE id = 2 AND money > 5"))...)
	assert.ErrorContains(t, (<-hit).err, "LockWaitTimeoutException")
	assert.GreaterOrEqual(t, time.Since(began), at.DefaultLockWait)
	assert.Equal(t, outcome{results: []string{"0"}}, <-miss)
}

// testDeadlock checks that the deadlock's victim fails early enough for the other transaction to get its row.
func (q queueTest) testDeadlock(t *testing.T) {
	first := q.hold(t, debitOf(2))
	victim := q.hold(t, debitOf(3))
	done := q.run(t, first, committed(debitOf(3))...)
	q.awaitWaiters(t, 1)
	assert.ErrorContains(t, (<-q.run(t, victim, committed(debitOf(2))...)).err, "LockWaitTimeoutException")
	require.NoError(t, victim.Rollback(t.Context()))
	assert.Equal(t, outcome{results: []string{"1"}}, <-done)
}

// testNoQueue checks that statements outside of global transactions treat a locked row as they do without the starter.
func (q queueTest) testNoQueue(t *testing.T) {
	q.hold(t, debitOf(2))
	lock := committed(text("SELECT money FROM account WHERE id = 2 FOR UPDATE"))
	assert.Equal(t, outcome{results: []string{"-1"}}, <-q.start(t, "/statements", "", lock))
	assert.ErrorContains(t, (<-q.start(t, "/locked-statements", "", lock)).err, "LockWaitTimeoutException")
}

// testSpareConnection checks that the lock holder can continue and roll back, even when there are more callers than
// Hikari has connections.
func (q queueTest) testSpareConnection(t *testing.T) {
	const poolSize, callers = 10, 16
	holder := q.hold(t, debitOf(1))
	var all sync.WaitGroup
	results := make([]sales, callers)
	for i := range callers {
		all.Go(func() { results[i] = q.sell(t.Context(), q.inJava(q.java), onOneRow(1, "transactional", 0, times(1))) })
		if i == 0 {
			q.awaitWaiters(t, 1)
		}
	}
	q.awaitWaiters(t, poolSize-1)
	assert.NoError(t, (<-q.run(t, holder, committed(debitOf(2))...)).err)
	assert.NoError(t, holder.Rollback(t.Context()))
	all.Wait()
	assert.Empty(t, results[0].failures, "the first waiter")
}

// runInTime runs a scenario that races against the queue's time limit. A busy machine can lose that race, so the
// scenario gets several attempts. The scenario returns the reason why it was too slow, or "" on success.
func runInTime(t *testing.T, name string, scenario func(t *testing.T) (late string)) {
	const attempts = 4
	var late string
	for range attempts {
		t.Run(name, func(t *testing.T) { late = scenario(t) })
		if late == "" {
			return
		}
		t.Logf("%s: %s", name, late)
	}
	t.Errorf("%s, in each of %d attempts: %s", name, attempts, late)
}

// testUnrelated checks that an order for another account is not delayed, even when there are more waiters than Hikari
// has connections. The waiters of the style by-owner have already read, and so cannot give their connections back.
func (q queueTest) testUnrelated(t *testing.T) {
	const poolSize, callers = 10, 16
	for _, style := range orderStyles {
		runInTime(t, style, func(t *testing.T) string {
			holder := q.hold(t, debitOf(1))
			results := make(chan sales, 1)
			var someEnded atomic.Bool
			place := func(ctx context.Context, o order) error {
				defer someEnded.Store(true)
				return q.inJava(q.java)(ctx, o)
			}
			go func() { results <- q.sell(t.Context(), place, onOneRow(callers, style, 0, times(callers))) }()
			// If the callers take all connections at once, one of them fails before the others have reached the queue.
			var before []string
			require.Eventually(t, func() bool {
				before = q.waitingNow(t)
				allEnded := len(results) > 0
				return len(before) >= poolSize-1 || (len(before) > 0 && someEnded.Load()) || allEnded
			}, time.Minute, 5*time.Millisecond)

			require.NoError(t, q.inJava(q.java)(t.Context(), order{style: style, account: 2}))
			q.sold.Add(1)
			after := q.waitingNow(t)

			require.NoError(t, holder.Rollback(t.Context()))
			<-results
			q.checkBooks(t)
			if !slices.ContainsFunc(before, func(x string) bool { return slices.Contains(after, x) }) {
				return fmt.Sprintf("the unrelated order had to wait until the waiters gave up (%d were waiting before it)", len(before))
			}
			return ""
		})
	}
}

// waitingNow returns the XIDs in the coordinator's queue.
func (q queueTest) waitingNow(t *testing.T) (xids []string) {
	page, err := q.operator.Waits(t.Context())
	assert.NoError(t, err)
	for _, w := range page.Items {
		xids = append(xids, w.XID)
	}
	return xids
}

// testUnknownDeadline checks that a statement does not queue if its caller sends only the XID, so that Seata's polling
// fails it. Another waiter, whose caller is known to wait long enough, starts earlier and must still be waiting
// afterwards.
func (q queueTest) testUnknownDeadline(t *testing.T) {
	lock := text("SELECT money FROM account WHERE id = 2 FOR UPDATE")
	for name, steps := range map[string][]sqlStep{"transaction": committed(debitOf(2)), "for update": committed(lock)} {
		runInTime(t, name, func(t *testing.T) string {
			holder := q.hold(t, debitOf(2))
			patient := q.run(t, q.begin(t), committed(debitOf(2))...)
			q.awaitWaiters(t, 1)

			body, err := json.Marshal(steps)
			require.NoError(t, err)
			request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, q.java+"/statements", bytes.NewReader(body))
			require.NoError(t, err)
			request.Header = http.Header{"Content-Type": {"application/json"}, "TX_XID": {q.begin(t).XID()}}
			response, err := http.DefaultClient.Do(request)
			require.NoError(t, err)
			defer response.Body.Close()
			answer, err := io.ReadAll(response.Body)
			require.NoError(t, err)
			assert.Contains(t, string(answer), "LockWaitTimeoutException")

			require.NoError(t, holder.Rollback(t.Context()))
			if o := <-patient; o.err != nil {
				return "the patient waiter gave up first: " + o.err.Error()
			}
			return ""
		})
	}
}

// testBurst sends orders that together hold one row for longer than the queue's time limit. None may fail, because the
// queue keeps moving.
func (q queueTest) testBurst(t *testing.T) {
	const orders, payment = 50, 80 * time.Millisecond
	runInTime(t, "transactional", func(t *testing.T) string {
		more := times(orders)
		burst := load{orders, func(int) (order, bool) { return order{style: "transactional", account: 1, payment: payment}, more() }}
		result := q.sell(t.Context(), q.inJava(q.java), burst)
		q.checkBooks(t)
		if len(result.failures) > 0 {
			return fmt.Sprint(result, ": ", result.failures[0])
		}
		return ""
	})
}

// testLargeBatch runs a batch with many entries. Seata repeats the condition for each entry, which nests too deeply for
// its parser.
func (q queueTest) testLargeBatch(t *testing.T) {
	batch := sqlStep{SQL: "UPDATE account SET money = money - 1 WHERE id = ?"}
	for id := range 8000 {
		batch.Arguments = append(batch.Arguments, []any{stockAccounts + id})
	}
	assert.Equal(t, outcome{results: []string{"8000"}}, <-q.run(t, q.begin(t), committed(batch)...))
}

// testOneRow checks the balances after many concurrent orders. The number of failed orders depends on the machine, so
// only BenchmarkStarter reports it.
func (q queueTest) testOneRow(t *testing.T) {
	for _, style := range orderStyles {
		ofGo := make(chan sales)
		go func() { ofGo <- q.sell(t.Context(), q.inGo, onOneRow(4, "transactional", 0, times(8))) }()
		ofJava := q.sell(t.Context(), q.inJava(q.java), onOneRow(16, style, 0, times(32)))
		t.Logf("%s: Java %s; Go %s", style, ofJava, <-ofGo)
		assert.Positive(t, ofJava.committed, style)
		q.checkBooks(t)
	}
}
