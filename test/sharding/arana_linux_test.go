package sharding

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// accounts is the number of accounts. Those with even ids are on the first shard.
const accounts = 16

// bank is a real Arana in front of two shards, each on a server of its own.
type bank struct {
	arana  *testenv.Server
	dsn    string
	db     *sql.DB
	fence  *fence.Fence
	shards [2]*sql.DB
	// answerDelay is the time.Duration by which each reply of the second shard is delayed.
	answerDelay atomic.Int64
}

func startBank(t *testing.T) *bank {
	b := new(bank)
	var dsns [2]string
	for i := range dsns {
		_, dsns[i] = testenv.OwnMariaDB(t)
		b.shards[i] = open(t, server{driver: "mysql", dsn: dsns[i]})
	}
	createShards(t, "mysql", dsns[0], dsns[1])
	for i, shard := range b.shards {
		execute(t, shard, fmt.Sprintf("ALTER TABLE tcc_fence_log RENAME TO tcc_fence_log_%04d, ADD shard_key VARCHAR(128) NOT NULL", i))
	}
	for id := 2; id < accounts; id++ {
		execute(t, b.shards[id%2], fmt.Sprintf("INSERT INTO account_%04d VALUES (%d, 100)", id%2, id))
	}
	b.arana, b.dsn = startArana(t, os.Getenv(proxyVariable), dsns[0], delayAnswers(t, dsns[1], &b.answerDelay))
	b.db = open(t, server{driver: "mysql", dsn: testenv.WithParameters(b.dsn, interpolated)})
	b.fence = shardedFence(t, b.db)
	return b
}

// delayAnswers starts a relay that delays each reply of a database server, and returns the relay's DSN.
func delayAnswers(t *testing.T, dsn string, delay *atomic.Int64) string {
	cfg, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })
	relay := func(proxy net.Conn) {
		defer proxy.Close()
		shard, err := net.Dial("tcp", cfg.Addr)
		if err != nil {
			return
		}
		go func() {
			defer shard.Close()
			_, _ = io.Copy(shard, proxy)
		}()
		buffer := make([]byte, 64<<10)
		for n, err := shard.Read(buffer); err == nil; n, err = shard.Read(buffer) {
			time.Sleep(time.Duration(delay.Load()))
			_, _ = proxy.Write(buffer[:n]) // if this write fails, io.Copy fails too
		}
	}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go relay(conn)
		}
	}()
	return strings.Replace(dsn, cfg.Addr, listener.Addr().String(), 1)
}

// queryShard runs a query directly on the shard of an account. %s in the query stands for the suffix of the shard's
// tables.
func (b *bank) queryShard(t *testing.T, account int, query string) (n int) {
	query = strings.ReplaceAll(query, "%s", fmt.Sprintf("_%04d", account%2))
	assert.NoError(t, b.shards[account%2].QueryRow(query).Scan(&n), query)
	return n
}

func (b *bank) balance(t *testing.T, account int) int {
	return b.queryShard(t, account, fmt.Sprintf("SELECT balance FROM account%%s WHERE id = %d", account))
}

func TestFenceThroughArana(t *testing.T) {
	if !testenv.InNamespace() {
		if !*neighbours {
			testenv.LeftTo(t, "make neighbours")
		}
		testenv.RunInNamespace(t, proxyVariable+"="+testenv.AranaProgram(t))
		return
	}
	b := startBank(t)
	t.Run("set-ups", b.testSetUps)
	t.Run("sequences", func(t *testing.T) { testSequences(t, b.fence, func(account int) int { return b.balance(t, account) }) })
	t.Run("actions", func(t *testing.T) { testActions(t, b.fence, func(account int) int { return b.balance(t, account) }) })
	t.Run("one shard only", b.testOneShardOnly)
	t.Run("answers after rollbacks", b.testAnswersAfterRollbacks)
	t.Run("racing phases", b.testRacingPhases)
	t.Run("Arana dies before COMMIT", b.testKillsBeforeCommit)
	t.Run("kills under load", b.testKillsUnderLoad)
	t.Run("cleaning", b.testCleaning)
}

func (b *bank) testSetUps(t *testing.T) {
	_, err := fence.NewSharded(t.Context(), b.db, "", "account", "undo_log")
	require.ErrorContains(t, err, "undo_log has 0 db_rules", "a table that is not sharded")
	_, err = fence.NewSharded(t.Context(), b.db, "account", "account")
	require.ErrorContains(t, err, "shard it by shard_key")
	_, err = fence.NewSharded(t.Context(), b.db, "", "account", "swapped")
	require.ErrorContains(t, err, "could be on different shards")
	_, err = fence.NewSharded(t.Context(), open(t, server{driver: "mysql", dsn: b.dsn}), "", "account")
	require.ErrorContains(t, err, interpolated)
	_, err = fence.NewSharded(t.Context(), b.shards[0], "", "account")
	require.ErrorContains(t, err, "ask Arana")

	// A barrier takes the XID from a request, so it may contain any character. Arana quotes each string again for the
	// shard.
	for _, xid := range []string{`a'b`, `a\`, `a\'b`, `a;b?`, `订单`} {
		branch := newBranch()
		branch.XID = xid
		require.NoError(t, runPhase(t.Context(), b.fence, branch, 'x', 1, succeed), xid)
		require.ErrorIs(t, runPhase(t.Context(), b.fence, branch, 't', 1, succeed), fence.ErrSuspended, xid)
	}
}

// The fence's connection check must run on the key's shard, and must not start the snapshot before the business
// function does.
func (b *bank) testOneShardOnly(t *testing.T) {
	execute(t, b.shards[0], "RENAME TABLE tcc_fence_log_0000 TO hidden")
	defer execute(t, b.shards[0], "RENAME TABLE hidden TO tcc_fence_log_0000")
	branch := newBranch()
	require.NoError(t, b.fence.Shard(1).Try(t.Context(), branch, func(tx *sql.Tx) error {
		execute(t, b.shards[1], "UPDATE account_0001 SET balance = 7 WHERE id = 3")
		var seen int
		require.NoError(t, tx.QueryRow("SELECT balance FROM account WHERE id = 3").Scan(&seen))
		require.Equal(t, 7, seen)
		return nil
	}))
	require.NoError(t, runPhase(t.Context(), b.fence, branch, 'x', 1, succeed))
}

// Arana does not read the reply to a ROLLBACK. If that reply is still in flight when the connection is reused, each
// statement gets the reply of the previous statement.
func (b *bank) testAnswersAfterRollbacks(t *testing.T) {
	defer b.answerDelay.Store(0)
	// afterRollbacks restarts Arana, and rolls back on all 8 connections of its pool.
	afterRollbacks := func() {
		b.answerDelay.Store(0)
		b.arana.Kill()
		b.arana.Restart()
		var txs []*sql.Tx
		for range 8 {
			tx, err := b.db.Begin()
			require.NoError(t, err)
			_, err = tx.Exec("UPDATE account SET balance = 0 WHERE id = 99")
			require.NoError(t, err)
			txs = append(txs, tx)
		}
		b.answerDelay.Store(int64(time.Second))
		for _, tx := range txs {
			require.NoError(t, tx.Rollback())
		}
	}
	branch := newBranch()
	before := b.balance(t, 1)

	afterRollbacks()
	tx, err := b.db.Begin()
	require.NoError(t, err)
	require.ErrorContains(t, add(t.Context(), tx, 1, 1), "wrong answer", "without this fault, the fence need not test the connection")
	_ = tx.Rollback() // it may get the unread reply

	afterRollbacks()
	err = b.fence.Shard(1).Try(t.Context(), branch, func(tx *sql.Tx) error {
		b.answerDelay.Store(0)
		result, err := tx.Exec("UPDATE account SET balance = balance - 1000000 WHERE id = 1 AND balance >= 1000000")
		require.NoError(t, err)
		changed, _ := result.RowsAffected()
		require.Zero(t, changed, "the count of the fence's INSERT would hide that the account lacks the money")
		return errDeclined
	})
	require.ErrorIs(t, err, errDeclined)
	require.Equal(t, before, b.balance(t, 1))
}

// The try and the cancel of a branch run concurrently, twice each.
func (b *bank) testRacingPhases(t *testing.T) {
	var running sync.WaitGroup
	for account := range accounts {
		running.Go(func() {
			for range 20 {
				b.race(t, account)
			}
		})
	}
	running.Wait()
}

func (b *bank) race(t *testing.T, account int) {
	branch := newBranch()
	before := b.balance(t, account)
	phase := func(letter rune) error {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		err := runPhase(ctx, b.fence, branch, letter, account, succeed)
		assert.NotContains(t, fmt.Sprint(err), "wrong answer")
		return err
	}
	var racing sync.WaitGroup
	var tried atomic.Int32
	for _, letter := range "txtx" {
		racing.Go(func() {
			if phase(letter) == nil && letter == 't' {
				tried.Add(1)
			}
		})
	}
	racing.Wait()
	assert.Eventually(t, func() bool { return phase('x') == nil }, 5*time.Minute, time.Millisecond)
	assert.LessOrEqual(t, tried.Load(), int32(1))
	assert.Equal(t, before+101*int(tried.Load()), b.balance(t, account))
}

func (b *bank) testKillsBeforeCommit(t *testing.T) {
	for phases, added := range map[string]int{"tc": 11, "tx": 101} {
		branch := newBranch()
		before := b.balance(t, 1)
		for _, letter := range phases {
			require.Error(t, runPhase(t.Context(), b.fence, branch, letter, 1, func() error {
				b.arana.Kill()
				return nil
			}))
			b.arana.Restart()
			require.NoError(t, runPhase(t.Context(), b.fence, branch, letter, 1, succeed))
		}
		require.Equal(t, before+added, b.balance(t, 1))
	}
}

func (b *bank) testKillsUnderLoad(t *testing.T) {
	for i, shard := range b.shards {
		execute(t, shard, fmt.Sprintf("UPDATE account_%04d SET balance = 100", i))
		execute(t, shard, fmt.Sprintf("DELETE FROM tcc_fence_log_%04d", i))
	}
	coordinator := servertest.Start(t)
	confirmed := func() int { return b.queryShard(t, 1, "SELECT COUNT(*) FROM tcc_fence_log%s WHERE status = 2") }
	awaitProgress := func() {
		want := confirmed() + 10 + rand.N(10)
		require.Eventually(t, func() bool { return confirmed() >= want }, 5*time.Minute, 5*time.Millisecond)
	}
	const rounds = 10
	for range rounds {
		kill := startService(t, coordinator, b.dsn, "transfer")
		awaitProgress()
		b.arana.Kill()
		b.arana.Restart()
		awaitProgress()
		kill()
	}
	defer startService(t, coordinator, b.dsn, "recover")()
	api := operator.Client{Server: coordinator}
	require.Eventually(t, func() bool {
		open, err := api.Transactions(t.Context(), operator.Filter{})
		return err == nil && len(open.Items) == 0
	}, 10*time.Minute, 50*time.Millisecond)

	total := 0
	for account := range accounts {
		records := func(condition string) int {
			return b.queryShard(t, account, fmt.Sprintf("SELECT COUNT(*) FROM tcc_fence_log%%s WHERE shard_key = '%d' AND %s", account, condition))
		}
		require.Zero(t, records("status = 1"))
		want := 100 - records("status = 2 AND action_name = 'debit'") + records("status = 2 AND action_name = 'credit'")
		require.Equal(t, want, b.balance(t, account), "account %d and the records on its shard", account)
		total += want
	}
	require.Equal(t, 100*accounts, total)
	t.Logf("%d kills each of Arana and the service; on the second shard %d branches were confirmed and %d cancelled",
		rounds, confirmed(), b.queryShard(t, 1, "SELECT COUNT(*) FROM tcc_fence_log%s WHERE status > 2"))
}

// testCleaning makes Clean delete more records than fit into one statement.
func (b *bank) testCleaning(t *testing.T) {
	for i := range 450 {
		require.NoError(t, runPhase(t.Context(), b.fence, newBranch(), 'x', i%2, succeed))
	}
	require.Eventually(t, func() bool { // Arana fails a statement for each connection that has rolled back
		_, err := b.fence.Clean(t.Context(), -time.Minute)
		return err == nil
	}, time.Minute, time.Millisecond)
	for shard := range b.shards {
		require.Zero(t, b.queryShard(t, shard, "SELECT COUNT(*) FROM tcc_fence_log%s WHERE status <> 1"))
	}
}

// serviceVariable makes the test binary run the service. Its value holds the coordinator's address, the DSN, and
// "transfer" or "recover".
const serviceVariable = "QIAO_TEST_BANK_SERVICE"

func startService(t *testing.T, coordinator, dsn, job string) (kill func()) {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), serviceVariable+"="+coordinator+" "+dsn+" "+job)
	cmd.Stderr = t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	require.NoError(t, cmd.Start())
	kill = sync.OnceFunc(func() {
		assert.NoError(t, cmd.Process.Kill())
		assert.ErrorContains(t, cmd.Wait(), "killed")
	})
	t.Cleanup(kill)
	return kill
}

func TestMain(m *testing.M) {
	if args := strings.Fields(os.Getenv(serviceVariable)); len(args) == 3 {
		fmt.Fprintln(os.Stderr, "the service has failed:", runService(context.Background(), args[0], args[1], args[2] == "transfer"))
		os.Exit(1)
	}
	m.Run()
}

// runService serves phase two until it is killed. With transfers, it also moves money between random accounts.
func runService(ctx context.Context, coordinator, dsn string, transfers bool) error {
	db, err := sql.Open("mysql", testenv.WithParameters(dsn, interpolated))
	if err != nil {
		return err
	}
	f, err := fence.NewSharded(ctx, db, "", "account")
	if err != nil {
		return err
	}
	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator}, ApplicationID: "bank", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	// step returns a phase that adds an amount, and then sometimes fails, which makes Arana roll back.
	step := func(amount int) func(context.Context, *sql.Tx, int) error {
		return func(ctx context.Context, tx *sql.Tx, account int) (err error) {
			if amount != 0 {
				err = add(ctx, tx, account, amount)
			}
			if rand.N(8) == 0 {
				return errDeclined
			}
			return err
		}
	}
	register := func(name string, try, confirm, cancel int) (*tcc.Handle[int], error) {
		return tcc.Register(ctx, c.RM(), fence.Guard(f, fence.Action[int]{
			Name: name, ShardKey: func(account int) any { return account }, Try: step(try), Confirm: step(confirm), Cancel: step(cancel),
		}))
	}
	debit, debitErr := register("debit", -1, 0, 1)
	credit, creditErr := register("credit", 0, 1, 0)
	if err := errors.Join(debitErr, creditErr); err != nil {
		return err
	}
	transfer := func(ctx context.Context) error {
		if err := debit.Try(ctx, rand.N(accounts)); err != nil {
			return err
		}
		return credit.Try(ctx, rand.N(accounts))
	}
	for i := 0; transfers && i < 8; i++ {
		go func() {
			for {
				_ = c.TM().Run(ctx, tm.Options{Name: "transfer", Timeout: 10 * time.Second}, transfer) // the test checks the balances instead
			}
		}()
	}
	select {}
}
