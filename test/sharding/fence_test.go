//go:build linux

package sharding

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unicode"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/rm/compensation"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

const interpolated = "interpolateParams=true"

var lastBranch atomic.Int64

// newBranch returns a branch whose id is too large for a float64, like real branch ids.
func newBranch() rm.Branch {
	return rm.Branch{XID: "127.0.0.1:8091:1", ID: 1<<62 + lastBranch.Add(1), ResourceID: "test"}
}

// add changes a balance, and checks the count of changed rows as a business function would.
func add(ctx context.Context, tx *sql.Tx, account, amount int) error {
	result, err := tx.ExecContext(ctx, "UPDATE account SET balance = balance + ? WHERE id = ?", amount, account)
	if err != nil {
		return err
	}
	if n, err := result.RowsAffected(); err != nil || n != 1 {
		return fmt.Errorf("wrong answer: %d rows changed (%v)", n, err)
	}
	return nil
}

// runPhase runs a try, confirm or cancel for the letter t, c or x. It adds 1, 10 or 100 to the account, and then calls last.
func runPhase(ctx context.Context, f *fence.Fence, b rm.Branch, letter rune, account int, last func() error) error {
	f = f.Shard(account)
	phase := map[rune]func(context.Context, rm.Branch, func(*sql.Tx) error) error{'t': f.Try, 'c': f.Confirm, 'x': f.Cancel}[letter]
	return phase(ctx, b, func(tx *sql.Tx) error {
		if err := add(ctx, tx, account, map[rune]int{'t': 1, 'c': 10, 'x': 100}[letter]); err != nil {
			return err
		}
		return last()
	})
}

func succeed() error { return nil }

// testSequences runs repeated, reordered and failing phases on both shards. A capital letter means that the phase fails
// after its change. balanceOf must read directly from the shard.
func testSequences(t *testing.T, f *fence.Fence, balanceOf func(account int) int) {
	suspended := fence.ErrSuspended
	contradiction := fence.ErrContradiction
	notTried := fence.ErrNotTried
	for _, c := range []struct {
		phases string
		errs   []error
		added  int
	}{
		{"tccc", []error{nil, nil, nil, nil}, 11},
		{"txxx", []error{nil, nil, nil, nil}, 101},
		{"xxt", []error{nil, nil, suspended}, 0},
		{"ttct", []error{nil, suspended, nil, suspended}, 11},
		{"txt", []error{nil, nil, suspended}, 101},
		{"ctc", []error{notTried, nil, nil}, 11},
		{"Tcxt", []error{errDeclined, notTried, nil, suspended}, 0},
		{"tCcx", []error{nil, errDeclined, nil, contradiction}, 11},
		{"tXxc", []error{nil, errDeclined, nil, contradiction}, 101},
		{"xc", []error{nil, contradiction}, 0},
	} {
		for account := range 2 {
			b := newBranch()
			before := balanceOf(account)
			for i, letter := range c.phases {
				err := runPhase(t.Context(), f, b, unicode.ToLower(letter), account, func() error {
					if unicode.IsUpper(letter) {
						return errDeclined
					}
					return nil
				})
				require.ErrorIs(t, err, c.errs[i], "%s, phase %d", c.phases, i)
			}
			require.Equal(t, before+c.added, balanceOf(account), c.phases)
		}
	}
}

func placementQueries(table, column, expression string, groups ...string) map[string]string {
	return map[string]string{
		"SHOW DATABASE RULES FROM `" + table + "`": fmt.Sprintf("SELECT '%s' AS `column`, '%s' AS expr", column, expression),
		"SHOW TOPOLOGY FROM `" + table + "`":       "SELECT '" + strings.Join(groups, "' AS group_name UNION ALL SELECT '") + "' AS group_name",
	}
}

// standInForArana returns a MariaDB server that replies like an Arana whose fence table is sharded like the accounts.
func standInForArana(t *testing.T) server {
	s := server{driver: "mysql", dsn: testenv.WithParameters(testenv.MariaDB(t), interpolated)}
	createTables(t, s, "account", 0)
	execute(t, open(t, s), "INSERT INTO account VALUES (1, 100)")
	execute(t, open(t, s), "ALTER TABLE tcc_fence_log ADD shard_key VARCHAR(128) NOT NULL")
	s.replace = placementQueries("tcc_fence_log", "shard_key", "$0 % 2", "g0", "g1")
	maps.Copy(s.replace, placementQueries("account", "id", "$0 % 2", "g1", "g0", "g0"))
	return s
}

func shardedFence(t *testing.T, db *sql.DB) *fence.Fence {
	f, err := fence.NewSharded(t.Context(), db, "", "account")
	require.NoError(t, err)
	return f
}

func TestShardedFence(t *testing.T) {
	db := open(t, standInForArana(t))
	f := shardedFence(t, db)
	testSequences(t, f, func(account int) int { return balance(t.Context(), t, db, account) })
	testActions(t, f, func(account int) int { return balance(t.Context(), t, db, account) })

	require.ErrorContains(t, f.Try(t.Context(), newBranch(), nil), "no shard key")
	require.PanicsWithValue(t, "fence: the action debit has a sharded fence: set its ShardKey", func() { fence.Guard(f, fence.Action[int]{Name: "debit"}) })
}

func TestShardedFenceRefusesAKeyThatPhaseTwoWouldLack(t *testing.T) {
	type debit struct {
		account int `json:"-"`
	}
	nothing := func(context.Context, *sql.Tx, debit) error { return nil }
	a := fence.Guard(shardedFence(t, open(t, standInForArana(t))), fence.Action[debit]{
		Name: "debit", ShardKey: func(d debit) any { return d.account }, Try: nothing,
	})
	require.ErrorContains(t, a.Try(action.WithBranch(t.Context(), newBranch()), debit{1}), "phase two would get the shard key 0 instead of 1")
}

// testActions runs an action and a call with a compensation in global transactions, and then cleans their records.
func testActions(t *testing.T, f *fence.Fence, balanceOf func(account int) int) {
	ctx := t.Context()
	c, err := client.Open(ctx, client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "bank"})
	require.NoError(t, err)
	defer c.Close(ctx)
	adding := func(amount int) func(context.Context, *sql.Tx, int) error {
		return func(ctx context.Context, tx *sql.Tx, account int) error { return add(ctx, tx, account, amount) }
	}
	byAccount := func(account int) any { return account }
	shared := 1
	reserve, err := tcc.Register(ctx, c.RM(), fence.Guard(f, fence.Action[int]{
		Name: "action", ShardKey: byAccount, Confirm: adding(10), Cancel: adding(-1),
		Try: func(ctx context.Context, tx *sql.Tx, account int) error {
			return errors.Join(add(ctx, tx, account, 1), tcc.Share(ctx, shared))
		},
	}))
	require.NoError(t, err)
	call, err := compensation.Register(ctx, c.RM(), fence.GuardCall(f, fence.Call[int, bool]{
		Name: "call", ShardKey: byAccount, Compensate: adding(-100),
		Call: func(ctx context.Context, tx *sql.Tx, account int) (bool, error) {
			return true, add(ctx, tx, account, 100)
		},
	}))
	require.NoError(t, err)
	run := func(result error) error {
		return c.TM().Run(ctx, tm.Options{Name: "test"}, func(ctx context.Context) error {
			_, err := call.Call(ctx, 1)
			return errors.Join(err, reserve.Try(ctx, 1), result)
		})
	}

	before := balanceOf(1)
	require.NoError(t, run(nil))
	require.ErrorIs(t, run(errDeclined), errDeclined)
	shared = 0
	require.ErrorContains(t, run(nil), "shard key", "the cancel would look for its record on another shard")
	require.Equal(t, before+111, balanceOf(1))

	deleted, err := f.Clean(ctx, -time.Minute)
	require.NoError(t, err)
	require.GreaterOrEqual(t, deleted, int64(5))
	deleted, err = f.CleanCalls(ctx, -time.Minute, func(context.Context, string) (bool, error) { return true, nil })
	require.NoError(t, err)
	require.EqualValues(t, 1, deleted)
}

func TestShardedFenceRefusesOtherPlacements(t *testing.T) {
	good := standInForArana(t)
	const rules = "SHOW DATABASE RULES FROM `account`"
	for _, c := range []struct {
		refusal string
		replace map[string]string
	}{
		{"could be on different shards", placementQueries("account", "id", "$0 % 4 / 2", "g0", "g1")},
		{"could be on different shards", placementQueries("account", "id", "$0 % 2", "g2", "g3")},
		{"one column only", placementQueries("account", "id,region", "$0 % 2", "g0", "g1")},
		{"shard it by shard_key", placementQueries("tcc_fence_log", "branch_id", "$0 % 2", "g0", "g1")},
		{"has 0 db_rules", map[string]string{rules: "SELECT 1 AS `column`, 1 AS expr FROM DUAL WHERE false"}},
		{"has 2 db_rules", map[string]string{rules: "SELECT 'id' AS `column`, '$0 % 2' AS expr UNION SELECT 'owner', '$0 % 2'"}},
		{"ask Arana for the db_rules", map[string]string{rules: "?"}},
		{"ask Arana for the topology", map[string]string{"SHOW TOPOLOGY FROM `account`": "?"}},
	} {
		s := server{good.driver, good.dsn, maps.Clone(good.replace)}
		maps.Copy(s.replace, c.replace)
		_, err := fence.NewSharded(t.Context(), open(t, s), "", "account")
		require.ErrorContains(t, err, c.refusal)
	}
	_, err := fence.NewSharded(t.Context(), open(t, good), "")
	require.ErrorContains(t, err, "name the tables")
	_, err = fence.NewSharded(t.Context(), open(t, good), "", "account`; --")
	require.ErrorContains(t, err, "plain name")
	good.dsn = strings.Replace(good.dsn, interpolated, "interpolateParams=false", 1)
	_, err = fence.NewSharded(t.Context(), open(t, good), "", "account")
	require.ErrorContains(t, err, interpolated)
}

// staleAnswers makes the next queries with arguments return another query's result, as Arana does after a rollback.
type staleAnswers struct {
	server
	left *int
}

func (s staleAnswers) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := s.server.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return staleConn{conn.(fullConn), s.left}, nil
}

type staleConn struct {
	fullConn
	left *int
}

func (c staleConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if *c.left == 0 {
		return c.fullConn.QueryContext(ctx, query, args)
	}
	*c.left--
	return c.fullConn.QueryContext(ctx, "SELECT 'earlier', 0", nil)
}

func TestShardedFenceAvoidsAConnectionWithStaleAnswers(t *testing.T) {
	stale := 0
	db := open(t, staleAnswers{standInForArana(t), &stale})
	f := shardedFence(t, db)
	b := newBranch()
	stale = 1000
	require.ErrorContains(t, runPhase(t.Context(), f, b, 't', 1, succeed), "answer of another statement")
	for _, letter := range "tx" {
		stale = 3
		require.NoError(t, runPhase(t.Context(), f, b, letter, 1, succeed))
		require.Zero(t, stale)
	}
	require.Equal(t, 201, balance(t.Context(), t, db, 1))
}
