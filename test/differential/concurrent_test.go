package differential

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

var (
	shops        = flag.Uint64("shops", 1, "schemas of the concurrent test, for each database and isolation level")
	blockedAfter = flag.Duration("blocked-after", 40*time.Second, "when a statement of the concurrent test counts as blocked")
)

// forEver is how long an operation may take before it counts as starved.
const forEver = time.Minute

func connect(t *testing.T) *client.Client {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
	return c
}

func TestConcurrentTransactions(t *testing.T) {
	c := connect(t)
	for _, d := range databases {
		if d.is(sqlite | mySQL57) { // SQLite has a single writer, and in MySQL 5.7 even plain upserts lock gaps
			continue
		}
		t.Run(d.name, func(t *testing.T) {
			for seed, failed := *firstSeed, 0; seed < *firstSeed+*shops && failed < *failures; seed++ {
				for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead} {
					if !t.Run(fmt.Sprint(seed, " ", level), func(t *testing.T) { compareShops(t, c, d, seed, level) }) {
						failed++
					}
				}
			}
		})
	}
}

// A restock is a local transaction that respects global locks. It must wait for a rollback without locking the row in
// the database, because it would otherwise have to give way to that rollback.
func TestARestockWaitsForARollback(t *testing.T) {
	l := &till{database: databases[1], client: connect(t)}
	ctx := t.Context()
	l.open(t, "", []string{"CREATE TABLE product (id int PRIMARY KEY, n int)", "INSERT INTO product VALUES (1, 0), (2, 0)"})
	add := func(id int) statement {
		return statement{text: "UPDATE product SET n = n + 1 WHERE id = ?", args: []any{id}}
	}
	holder, err := l.begin(ctx, purchase{})
	require.NoError(t, err)
	_, err = holder.run(ctx, add(1))
	require.NoError(t, errors.Join(err, holder.local.Commit()))
	undone := make(chan error, 1)
	time.AfterFunc(300*time.Millisecond, func() { undone <- holder.global.Rollback(ctx) }) // longer than COMMIT waits
	_, err = l.buy(ctx, purchase{restocks: true, statements: []statement{add(1), add(3), add(2), add(1)}})
	require.NoError(t, errors.Join(err, <-undone))
	var n int
	require.NoError(t, l.db.QueryRow("SELECT n FROM product WHERE id = 1").Scan(&n))
	require.Equal(t, 2, n)
}

func compareShops(t *testing.T, c *client.Client, d database, seed uint64, level sql.IsolationLevel) {
	s := &shop{generator: &generator{Rand: rand.New(rand.NewPCG(seed, uint64(d.product)<<8|uint64(level))), database: d}}
	schema := s.schema()
	options := s.newOptions()
	defer func() {
		if t.Failed() {
			t.Logf("schema: %s\n  %s\nrepeat with:\n  QIAO_INTEGRATION=1 go test ./test/differential -run 'Concurrent/^%s$' -seed %d",
				options, strings.Join(schema[:len(shopTables)], "\n  "), d.name, seed)
		}
	}()
	plain := &till{database: d, level: level}
	at := &till{database: d, level: level, client: c}
	plain.open(t, options, schema)
	at.open(t, options, schema)

	for range 3 {
		var purchases []purchase
		var schedule []int
		for buyer := range buyers {
			purchases = append(purchases, s.unrelated(buyer))
			schedule = append(schedule, slices.Repeat([]int{buyer}, len(purchases[buyer].statements)+1)...)
		}
		s.Shuffle(len(schedule), func(i, j int) { schedule[i], schedule[j] = schedule[j], schedule[i] })
		require.Equal(t, plain.interleave(t, purchases, schedule), at.interleave(t, purchases, schedule), "results")
		require.Equal(t, plain.tables(t), at.tables(t), "tables after unrelated transactions")
	}

	queues := make([][]purchase, buyers)
	for i := range 6 * buyers {
		queues[i%buyers] = append(queues[i%buyers], s.contended(i/buyers))
	}
	plain.race(t, queues)
	at.race(t, queues)
	require.Equal(t, plain.tables(t), at.tables(t), "tables after contending transactions")
}

// till runs purchases on its own database. It runs them under AT if it has a client, and otherwise as local
// transactions.
type till struct {
	database
	level  sql.IsolationLevel
	client *client.Client
	db     *sql.DB
}

func (l *till) String() string {
	if l.client == nil {
		return "as plain SQL, which is the generator's fault"
	}
	return "under AT"
}

func (l *till) open(t *testing.T, options string, schema []string) {
	var err error
	if l.client == nil {
		l.db, err = sql.Open(l.driver, testenv.WithParameters(l.create(t), options))
	} else {
		l.db, err = datasource.Open(t.Context(), l.client.RM(),
			datasource.Config{Driver: l.driver, DSN: testenv.WithParameters(createDatabase(t, l.database), options), LockWait: forEver})
	}
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, l.db.Close()) })
	l.db.SetMaxIdleConns(buyers)
	for _, text := range schema {
		_, err := l.db.ExecContext(datasource.AllowLocal(t.Context()), text)
		require.NoError(t, err, text)
	}
}

func (l *till) tables(t *testing.T) string {
	tables := snapshot{}
	for _, name := range shopTables {
		rows, err := l.db.Query("SELECT * FROM " + name)
		require.NoError(t, err)
		_, tables[name], err = readRows(rows)
		require.NoError(t, err)
	}
	return tables.masked().String()
}

// sale is a purchase that has begun.
type sale struct {
	manager *tm.Manager
	global  *tm.Tx
	local   *sql.Tx
}

func (l *till) begin(ctx context.Context, p purchase) (s sale, err error) {
	if p.restocks {
		ctx = datasource.WithGlobalLocks(datasource.AllowLocal(ctx))
	} else if l.client != nil {
		s.manager = l.client.TM()
		s.global, err = s.manager.Begin(ctx, tm.Options{Name: "purchase", Timeout: 5 * forEver})
		if err != nil {
			return s, err
		}
		ctx = xid.NewContext(ctx, s.global.XID())
	}
	s.local, err = l.db.BeginTx(ctx, &sql.TxOptions{Isolation: l.level})
	return s, err
}

// run runs a statement, and returns its rows or the number of affected rows, as text.
func (s sale) run(ctx context.Context, st statement) (string, error) {
	result, err := new(world).run(ctx, s.local, st)
	if err != nil {
		return "", fmt.Errorf("%s %v: %w", st.text, st.args, err)
	}
	return result, nil
}

// end commits or rolls back the purchase, and returns when it has finished. Under AT, an intended rollback commits the
// local transaction, and leaves the undoing to phase two.
func (s sale) end(ctx context.Context, rollsBack bool, err error) error {
	if err != nil || rollsBack && s.global == nil {
		err = errors.Join(err, s.local.Rollback())
	} else {
		err = s.local.Commit()
	}
	if s.global == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, forEver)
	defer cancel()
	if err == nil && !rollsBack {
		return s.global.Commit(ctx)
	}
	failed := s.global.Rollback(ctx)
	if _, unfinished := s.manager.Wait(ctx, s.global.XID()); unfinished != nil {
		return fmt.Errorf("the rollback starves: %w", errors.Join(failed, unfinished))
	}
	return cmp.Or(failed, err)
}

// interleave runs the purchases in one goroutine. Each entry of schedule names the purchase that takes the next step. A
// statement that waits for another purchase therefore hangs, however fast the machine is.
func (l *till) interleave(t *testing.T, purchases []purchase, schedule []int) (trace []string) {
	sales := make([]sale, len(purchases))
	done := make([]int, len(purchases))
	for i, p := range purchases {
		var err error
		sales[i], err = l.begin(t.Context(), p)
		require.NoError(t, err)
	}
	for _, i := range schedule {
		ctx, cancel := context.WithTimeout(t.Context(), *blockedAfter)
		var result string
		var err error
		if p := purchases[i]; done[i] < len(p.statements) {
			st := p.statements[done[i]]
			result, err = sales[i].run(ctx, st)
			trace = append(trace, fmt.Sprintf("%d: %s %v: %s", i, st.text, st.args, result))
		} else {
			err = sales[i].end(ctx, p.rollsBack, nil)
			trace = append(trace, fmt.Sprintf("%d: ends, with a rollback: %t", i, p.rollsBack))
		}
		cancel()
		done[i]++
		require.NoError(t, err, "unrelated transactions fail or wait %v:\n%s", l, strings.Join(trace, "\n"))
	}
	return trace
}

// race runs each queue in a goroutine.
func (l *till) race(t *testing.T, queues [][]purchase) {
	var sold, yielded atomic.Int64
	var running sync.WaitGroup
	// Two errors are retried. At REPEATABLE READ, PostgreSQL reports serialization failures to any program. The
	// coordinator also ends a wait for a rollback that takes seconds, which can happen on a busy machine.
	again := func(err error) bool {
		return l.is(postgres) && l.level == sql.LevelRepeatableRead && sqlerr.SQLState(err) == "40001" ||
			errors.Is(err, tm.ErrLockConflict) && strings.Contains(err.Error(), "before that it waited") && yielded.Add(1) < 2*buyers
	}
	for _, queue := range queues {
		running.Go(func() {
			for _, p := range queue {
				gotLast, err := l.buy(t.Context(), p)
				for again(err) {
					gotLast, err = l.buy(t.Context(), p)
				}
				if assert.NoError(t, err, "a transaction fails %v", l) && gotLast && !p.rollsBack {
					sold.Add(1)
				}
			}
		})
	}
	running.Wait()
	if t.Failed() {
		t.FailNow()
	}
	if n := yielded.Load(); n > 0 {
		t.Logf("%d waits were exceeded", n)
	}
	// Undo the sales of lastItem, so that both databases agree.
	_, err := l.db.ExecContext(datasource.AllowLocal(t.Context()), fmt.Sprintf("UPDATE product SET n = n + %d WHERE id = 30", sold.Load()))
	require.NoError(t, err)
}

// buy runs a whole purchase, and reports whether its statement lastItem has matched a row.
func (l *till) buy(ctx context.Context, p purchase) (gotLast bool, err error) {
	s, err := l.begin(ctx, p)
	if err != nil {
		return false, err
	}
	for i := 0; i < len(p.statements) && err == nil; i++ {
		var result string
		result, err = s.run(ctx, p.statements[i])
		gotLast = gotLast || p.statements[i].text == lastItem && result == "1 rows"
	}
	return gotLast, s.end(ctx, p.rollsBack, err)
}
