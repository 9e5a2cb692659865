package fenceredis_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/rm/tcc/fence/internal/fencetest"
	fenceredis "github.com/qiao-tx/qiao/rm/tcc/fence/redis"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

var (
	add       = fenceredis.NewScript(`redis.call('INCRBY', KEYS[1], ARGV[1])`)
	addRefuse = fenceredis.NewScript(`redis.call('INCRBY', KEYS[1], ARGV[1]) return redis.error_reply('no money')`)
	branchIDs atomic.Int64
)

func newBranch() rm.Branch { return rm.Branch{XID: "tc:8091:7", ID: branchIDs.Add(1)} }

type env struct {
	*fenceredis.Fence
	rdb redis.UniversalClient
}

func connect(t *testing.T, servers ...*testenv.RedisServer) env {
	options := &redis.UniversalOptions{ReadTimeout: -1}
	for _, s := range servers {
		options.Addrs = append(options.Addrs, s.Addr())
	}
	rdb := redis.NewUniversalClient(options)
	t.Cleanup(func() { assert.NoError(t, rdb.Close()) })
	f, err := fenceredis.New(rdb, fenceredis.Config{})
	require.NoError(t, err)
	return env{f, rdb}
}

func (e env) number(t *testing.T, key string) int {
	n, err := e.rdb.IncrBy(t.Context(), key, 0).Result()
	require.NoError(t, err)
	return int(n)
}

func TestFence(t *testing.T) {
	suite := func(t *testing.T, e env) {
		t.Run("sequences", e.sequences)
		t.Run("race", e.race)
		t.Run("failing scripts", func(t *testing.T) { e.failingScripts(t, "XADD K * M N") })
		t.Run("flash sale", e.flashSale)
	}
	t.Run("Redis", func(t *testing.T) { suite(t, connect(t, testenv.Redis(t))) })
	t.Run("Valkey", func(t *testing.T) { suite(t, connect(t, testenv.Valkey(t))) })
	t.Run("without dangerous commands", func(t *testing.T) {
		e := connect(t, testenv.Redis(t))
		require.NoError(t, e.rdb.Do(t.Context(), "ACL", "SETUSER", "default", "-@dangerous").Err())
		e.failingScripts(t)
	})
	t.Run("Cluster", func(t *testing.T) {
		e := connect(t, testenv.RedisCluster(t, 3)...)
		suite(t, e)
		for _, keys := range [][]string{{"a", "b"}, {"a}b"}, {"{}a"}} {
			b := newBranch()
			assert.ErrorContains(t, e.Try(t.Context(), b, add, keys, 1), "one hash tag")
			assert.NoError(t, errors.Join(e.Cancel(t.Context(), b, add, keys, -1), e.Cancel(t.Context(), b, add, keys, -1)))
		}
	})
}

func (e env) sequences(t *testing.T) {
	for _, c := range fencetest.Sequences(fenceredis.ErrRefused) {
		b := newBranch()
		key := "frozen:" + c.Calls
		c.Play(t, func(phase rune, amount int, fails bool) error {
			script := map[bool]*fenceredis.Script{false: add, true: addRefuse}[fails]
			return map[rune]func(context.Context, rm.Branch, *fenceredis.Script, []string, ...any) error{
				't': e.Try, 'c': e.Confirm, 'x': e.Cancel,
			}[phase](t.Context(), b, script, []string{key}, amount)
		})
		assert.Equal(t, c.Amount, e.number(t, key), c.Calls)
		record := fmt.Sprintf("qiao:fence:{%s}:%s:%d", key, b.XID, b.ID)
		assert.Equal(t, []string{"", "tried", "committed", "rolled back", "suspended"}[c.Status], e.rdb.Get(t.Context(), record).Val(), c.Calls)
		assert.Equal(t, c.Status > 1, e.rdb.TTL(t.Context(), record).Val() > 0, "only the record of an ended branch expires: %s", c.Calls)
	}
}

func (e env) race(t *testing.T) {
	keys := []string{"raced"}
	var calls sync.WaitGroup
	for range 200 {
		b := newBranch()
		for range 2 {
			calls.Go(func() {
				if err := e.Try(t.Context(), b, add, keys, 1); err != nil {
					assert.ErrorIs(t, err, fence.ErrSuspended)
				}
			})
			calls.Go(func() { assert.NoError(t, e.Cancel(t.Context(), b, add, keys, -1)) })
		}
	}
	calls.Wait()
	assert.Zero(t, e.number(t, keys[0]))
}

// snapshot is a Lua script that lists the contents of KEYS, and whether they expire.
const snapshot = `local all = {}
for _, k in ipairs(KEYS) do
  local kind, v = redis.call('TYPE', k).ok, {}
  if kind == 'hash' then for i, f in ipairs(redis.call('HKEYS', k)) do v[i] = f .. '=' .. redis.call('HGET', k, f) end table.sort(v)
  elseif kind == 'set' then v = redis.call('SMEMBERS', k) table.sort(v)
  elseif kind == 'zset' then v = redis.call('ZRANGE', k, 0, -1, 'WITHSCORES')
  elseif kind == 'list' then v = redis.call('LRANGE', k, 0, -1)
  elseif kind == 'stream' then v = redis.call('XRANGE', k, '-', '+')
  elseif kind == 'string' then v = redis.call('GET', k) end
  all[#all + 1] = {kind, v, math.ceil(redis.call('TTL', k) / 10000)}
end
return all`

func (e env) failingScripts(t *testing.T, more ...string) {
	commands := strings.Split("SET K M,SET K N EX 10000,INCRBY K N,DEL K,DEL K K,RENAME K K,EXPIRE K 20000,EXPIRE K 0,PERSIST K,"+
		"HSET K M N M M,hincrby K M N,HDEL K M M,SADD K M M,SREM K M M,SPOP K,SMOVE K K M,ZADD K NX N M,ZINCRBY K 0.1 M,ZREM K M M,"+
		"LPUSH K M M,RPUSH K K,LPOP K,LPOP K 2,RPOP K 2,SPOP K 2,ZPOPMIN K,ZPOPMAX K 2,RPOPLPUSH K K,LREM K 0 M,LSET K 0 M", ",")
	commands = append(commands, more...)
	keys := []string{"{k}1", "{k}2", "{k}3"}
	random := rand.New(rand.NewPCG(1, 2))
	choices := map[string][]string{"K": keys, "M": {"a", "b", "7"}, "N": {"1", "-7", "9007199254740993"}}
	writes := func(n int) (lua string) {
		for range n {
			words := strings.Fields(commands[random.IntN(len(commands))])
			for i, word := range words {
				if some := choices[word]; some != nil {
					words[i] = some[random.IntN(len(some))]
				}
			}
			lua += "redis.pcall('" + strings.Join(words, "', '") + "')\n"
		}
		return lua
	}
	contents := func() any {
		all, err := e.rdb.Eval(t.Context(), snapshot, keys).Result()
		require.NoError(t, err)
		return all
	}
	endings := [][2]string{
		{"error('boom')", "user_script:9: boom"}, {"return {err = 'no'}", "refused: no"},
		{"redis.call('INCRBY', KEYS[1], 'x')", "INCRBY"}, {"redis.call('SET', '{k}4', 1)", "one of KEYS"},
	}
	for i := range 600 {
		require.NoError(t, e.Try(t.Context(), newBranch(), fenceredis.NewScript(writes(3)), keys))
		before := contents()
		ending := endings[i%len(endings)]
		source := writes(8) + ending[0]
		require.ErrorContains(t, e.Try(t.Context(), newBranch(), fenceredis.NewScript(source), keys), ending[1])
		require.Equal(t, before, contents(), source)
	}
}

func (e env) flashSale(t *testing.T) {
	ctx := t.Context()
	c, err := client.Open(ctx, client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "stock"})
	require.NoError(t, err)
	defer c.Close(ctx)
	broken := reserveStock
	broken.Cancel = "if then"
	_, err = fenceredis.Register(ctx, c.RM(), e.Fence, broken)
	require.ErrorContains(t, err, "script Cancel")
	reserve, err := fenceredis.Register(ctx, c.RM(), e.Fence, reserveStock)
	require.NoError(t, err)
	require.NoError(t, e.rdb.HSet(ctx, "stock:hat", "free", 20).Err())

	var orders sync.WaitGroup
	var sold atomic.Int64
	for i := range 60 {
		orders.Go(func() {
			var x string
			declined := []error{nil, nil, nil, fenceredis.ErrRefused}[i%4]
			if err := c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
				x = xid.FromContext(ctx)
				return errors.Join(reserve.Try(ctx, Reservation{"hat", 1}), declined)
			}); err == nil {
				sold.Add(1)
			} else {
				assert.ErrorIs(t, err, fenceredis.ErrRefused)
			}
			_, err := c.TM().Wait(ctx, x)
			assert.NoError(t, err)
		})
	}
	orders.Wait()
	assert.LessOrEqual(t, sold.Load(), int64(20))
	assert.Equal(t, map[string]string{"sold": fmt.Sprint(sold.Load()), "free": fmt.Sprint(20 - sold.Load())}, e.rdb.HGetAll(ctx, "stock:hat").Val())
	assert.ErrorContains(t, c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		return reserve.Try(ctx, Reservation{"not UTF-8: \xff", 1})
	}), "not valid UTF-8")
}

func TestStreamsWithoutRestore(t *testing.T) {
	ctx, e, b, keys := t.Context(), connect(t, testenv.Redis(t)), newBranch(), []string{"events"}
	require.NoError(t, e.rdb.Do(ctx, "ACL", "SETUSER", "default", "-@dangerous").Err())
	const add = `redis.call('XADD', KEYS[1], 'MAXLEN', ARGV[1], '*', 'sold', 1) `
	require.NoError(t, e.Try(ctx, b, fenceredis.NewScript(add+add+add), keys, 9))
	failing := fenceredis.NewScript(add + `error('boom')`)
	assert.ErrorContains(t, e.Confirm(ctx, b, failing, keys, 9), "changed nothing")
	assert.EqualValues(t, 3, e.rdb.XLen(ctx, keys[0]).Val())
	for _, length := range []int{2, 1} {
		assert.ErrorContains(t, e.Confirm(ctx, b, failing, keys, length), "by hand")
	}
	assert.EqualValues(t, 2, e.rdb.XLen(ctx, keys[0]).Val(), "a script that cannot be undone is not repeated")
}

// scriptChecker rejects scripts with the error that Alibaba Cloud documents for its cluster proxy.
type scriptChecker struct{ redis.Cmdable }

var errScriptCheck = errors.New("ERR bad lua script for redis cluster, all the keys that the script uses should be passed using the KEYS array")

func (scriptChecker) ScriptLoad(context.Context, string) *redis.StringCmd {
	return redis.NewStringResult("", errScriptCheck)
}

func (scriptChecker) EvalSha(context.Context, string, []string, ...any) *redis.Cmd {
	return redis.NewCmdResult(nil, errScriptCheck)
}

func TestAProxyThatChecksScriptsIsExplained(t *testing.T) {
	f, err := fenceredis.New(scriptChecker{}, fenceredis.Config{})
	require.NoError(t, err)
	_, err = fenceredis.Register(t.Context(), nil, f, reserveStock)
	assert.ErrorContains(t, err, "script_check_enable")
	assert.ErrorContains(t, f.Try(t.Context(), newBranch(), add, []string{"a"}, 1), "script_check_enable")
}
