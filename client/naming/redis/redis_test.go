//go:build linux

package redis_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/naming/namingtest"
	"github.com/qiao-tx/qiao/client/naming/redis"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

type server struct{ *testenv.RedisServer }

func (s server) Address() string { return s.Addr() }

var system = namingtest.System{
	Start: func(t *testing.T) namingtest.Server { return server{testenv.Redis(t)} },
	Open: func(address, cluster string, log *slog.Logger) (namingtest.Registry, error) {
		return redis.New(redis.Config{Address: address, Cluster: cluster, Logger: log})
	},
	Remove: func(t *testing.T, s namingtest.Server, cluster, node string) {
		s.(server).Do(t, "DEL registry.redis."+cluster+"_"+node)
	},
}

func TestMain(m *testing.M) {
	system.AnnounceIfAsked()
	leaks.VerifyTestMain(m)
}

func TestConformance(t *testing.T) { system.Run(t) }

// The Registry must use the same keys as Java Seata, and must understand the entries that Java writes.
func TestEntries(t *testing.T) {
	t.Parallel()
	s := testenv.Redis(t)
	var log strings.Builder
	r, err := redis.New(redis.Config{Address: s.Addr(), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	for _, key := range []string{"default_nonsense", "default_10.0.0.1:8091", "default_0:0:0:0:0:0:0:1:8091", "default2_10.0.0.2:8091", "default"} {
		s.Do(t, "SET registry.redis."+key+" 1234@host")
	}
	for range 2 {
		namingtest.AwaitFound(t, r, "10.0.0.1:8091", "[::1]:8091")
	}
	assert.Equal(t, 1, strings.Count(log.String(), "ignoring an entry"), "%s", log.String())
}

// Redis publishes no message when a key expires. So Watch must notice by polling that a key is gone, even if the key
// disappears just as the watch begins.
func TestAnEntryThatGoesWhileTheWatchBegins(t *testing.T) {
	t.Parallel()
	s := testenv.Redis(t)
	r, err := redis.New(redis.Config{Address: s.Addr()})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	s.Do(t, "SET registry.redis.default_10.0.0.1:8091 1234@host")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	told := 0
	r.Watch(ctx, func() {
		told++
		if told == 1 {
			s.Do(t, "DEL registry.redis.default_10.0.0.1:8091")
		} else {
			cancel()
		}
	})
	assert.Equal(t, 2, told)
}

func TestConfig(t *testing.T) {
	for want, cfg := range map[string]redis.Config{
		"bad address":         {},
		"want a name without": {Address: "r:6379", Cluster: "a_b"},
		"without a password":  {Address: "r:6379", Username: "u"},
		"want 0 or more":      {Address: "r:6379", Database: -1},
	} {
		_, err := redis.New(cfg)
		assert.ErrorContains(t, err, want)
	}
}

func TestTheHashOfOldJava(t *testing.T) {
	t.Parallel()
	s := testenv.Redis(t)
	raw := goredis.NewClient(&goredis.Options{Addr: s.Addr(), Protocol: 2})
	defer raw.Close()
	r, err := redis.New(redis.Config{Address: s.Addr()})
	require.NoError(t, err)
	defer r.Close()
	const hash = "registry.redis.default"
	s.Do(t, "HSET "+hash+" java:1 1234@host dead:1 qiao alive:1 qiao")
	namingtest.AwaitFound(t, r, "java:1")
	s.Do(t, "SET "+hash+"_alive:1 x")
	node := namingtest.Announce(t, r, "new:1")
	node.AwaitListed()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		assert.ElementsMatch(c, []string{"java:1", "alive:1", "new:1"}, raw.HKeys(t.Context(), hash).Val())
	}, time.Minute, 10*time.Millisecond)
	namingtest.AwaitFound(t, r, "alive:1", "new:1")
	if node.Leave() {
		assert.NotContains(t, raw.HKeys(t.Context(), hash).Val(), "new:1")
	}

	s.Do(t, "ACL SETUSER narrow on >p ~"+hash+"_* &* +@all")
	narrow, err := redis.New(redis.Config{Address: s.Addr(), Username: "narrow", Password: "p"})
	require.NoError(t, err)
	defer narrow.Close()
	node = namingtest.Announce(t, narrow, "new:2")
	node.AwaitListed()
	node.Leave()
}
