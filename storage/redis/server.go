package redis

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/qiao-tx/qiao/internal/neterr"
)

// server manages the client for the current Redis primary. It finds the primary in each of the three modes, and detects
// restarts and failovers by a change of the server's run id.
type server struct {
	cfg    Config
	logger *slog.Logger
	keys   keys
	// onRestart is called after a restart or failover, before any command is sent to the new Redis process.
	onRestart func()

	client atomic.Pointer[goredis.Client]
	// sentinels is nil without Config.WaitAllReplicas.
	sentinels *sentinels
	// relocateMu is held while the cluster or the sentinels are asked for the current primary. It also guards
	// formerClients.
	relocateMu sync.Mutex
	// formerClients holds the clients of former primaries, which are closed with the store.
	formerClients []*goredis.Client

	mu sync.Mutex
	// lastRunID is the run id of the Redis process that the newest connection reached.
	lastRunID string
}

// newServer connects to the primary.
func newServer(ctx context.Context, cfg Config, k keys, onRestart func()) (*server, error) {
	s := &server{cfg: cfg, logger: cfg.Logger, keys: k, onRestart: onRestart}
	switch {
	case cfg.Mode == Single:
		s.client.Store(goredis.NewClient(s.options(cfg.Address)))
	case cfg.WaitAllReplicas:
		// The library's failover client is unsuitable here: it trusts a single sentinel, and does not report which node
		// has accepted a write.
		s.sentinels = newSentinels(s)
		address, err := s.locate(ctx)
		if err != nil {
			return nil, errors.Join(err, s.sentinels.close())
		}
		s.client.Store(goredis.NewClient(s.options(address)))
	case cfg.Mode == Sentinel:
		s.client.Store(goredis.NewFailoverClient(s.failoverOptions()))
	case cfg.Mode == Cluster:
		address, err := s.locate(ctx)
		if err != nil {
			return nil, err
		}
		s.client.Store(goredis.NewClient(s.options(address)))
	default:
		return nil, fmt.Errorf("%w: mode %q is not known; write single, sentinel or cluster", ErrConfig, cfg.Mode)
	}
	return s, nil
}

// dialTimeout is the timeout for establishing a connection.
const dialTimeout = 2 * time.Second

// options returns the client options for one Redis server. It disables the library's retries, because the library
// cannot know which commands are safe to repeat.
func (s *server) options(address string) *goredis.Options {
	o := &goredis.Options{
		Addr: address, Dialer: s.cfg.Dial, Username: s.cfg.User, Password: s.cfg.Password, DB: s.cfg.Database,
		MaxRetries: -1, DialerRetries: 1, DialTimeout: dialTimeout, ReadTimeout: s.cfg.Timeout, WriteTimeout: s.cfg.Timeout,
		ContextTimeoutEnabled: true, PoolSize: s.cfg.Connections + readConnections, Protocol: 2, DisableIdentity: true,
		ReadBufferSize: 64 << 10, WriteBufferSize: 64 << 10,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		OnConnect:                s.onConnect,
	}
	if s.cfg.PasswordNow != nil {
		o.CredentialsProviderContext = func(context.Context) (string, string, error) {
			return s.cfg.User, s.cfg.PasswordNow(), nil
		}
	}
	return o
}

// readConnections is the number of pooled connections for all work other than
// writing changes of transactions.
const readConnections = 16

func (s *server) failoverOptions() *goredis.FailoverOptions {
	o := s.options("")
	return &goredis.FailoverOptions{
		MasterName: s.cfg.MasterName, SentinelAddrs: s.cfg.Sentinels, Dialer: o.Dialer,
		SentinelUsername: s.cfg.SentinelUser, SentinelPassword: s.cfg.SentinelPassword,
		Username: o.Username, Password: o.Password, CredentialsProviderContext: o.CredentialsProviderContext, DB: o.DB,
		MaxRetries: o.MaxRetries, DialerRetries: o.DialerRetries, DialTimeout: o.DialTimeout, ReadTimeout: o.ReadTimeout, WriteTimeout: o.WriteTimeout,
		ContextTimeoutEnabled: true, PoolSize: o.PoolSize, Protocol: o.Protocol, DisableIdentity: true,
		ReadBufferSize: o.ReadBufferSize, WriteBufferSize: o.WriteBufferSize,
		OnConnect: o.OnConnect,
	}
}

// onConnect inspects the server behind a new connection before any other command is sent. It rejects a server that is
// not a primary, and records the run id to detect restarts and failovers.
func (s *server) onConnect(ctx context.Context, conn *goredis.Conn) error {
	text, err := conn.Info(ctx, "everything").Result()
	var redisErr goredis.Error
	if errors.As(err, &redisErr) && strings.HasPrefix(redisErr.Error(), "NOPERM") {
		return nil // without INFO, restarts and failovers go undetected
	}
	if err != nil {
		return err
	}
	info := infoFields(text)
	if info["redis_mode"] == "sentinel" || info["server_mode"] == "sentinel" {
		// The library also calls this hook for its connections to sentinels. Valkey names the field server_mode.
		return nil
	}
	if role := info["role"]; role != "" && role != "master" {
		return fmt.Errorf("%w: it is a %s", errNotPrimary, role)
	}
	s.recordRunID(info["run_id"])
	return nil
}

// runID returns the run id of the Redis process that the newest connection reached, or "" if the user may not run INFO.
func (s *server) runID() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastRunID
}

// primary identifies the Redis that the store uses at some moment.
type primary struct {
	client *goredis.Client
	runID  string
}

func (s *server) current() primary { return primary{s.client.Load(), s.runID()} }

// recordRunID records the run id seen on a new connection. If the id has changed, it logs a warning and calls
// s.onRestart.
func (s *server) recordRunID(runID string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if runID == "" || runID == s.lastRunID {
		return
	}
	previous := s.lastRunID
	s.lastRunID = runID
	if previous != "" {
		s.logger.Warn("Redis was restarted, or a replica took over. Acknowledged writes that it had not "+
			"yet synced to its disk, or to that replica, are lost (docs/stores.md). To find lost transactions, "+
			"run qiao doctor --dsn on each service's database",
			"run", runID, "before", previous)
		s.onRestart()
	}
}

// infoFields parses the reply to INFO into names and values.
func infoFields(text string) map[string]string {
	fields := make(map[string]string)
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimRight(line, "\r\n"), ":"); ok {
			fields[name] = value
		}
	}
	return fields
}

// locate asks the cluster or the sentinels for the address of the primary that holds the store's keys.
func (s *server) locate(ctx context.Context) (address string, err error) {
	if s.sentinels != nil {
		result, err := s.sentinels.survey(ctx)
		if err != nil {
			return "", err
		}
		return result.primary, nil
	}
	var failures []error
	for _, seed := range s.cfg.Nodes {
		address, err := s.askClusterNode(ctx, seed)
		if err == nil {
			return address, nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", seed, err))
	}
	return "", fmt.Errorf("find the store's primary in the cluster: %w", errors.Join(failures...))
}

// askClusterNode queries one cluster node, seed, for the primary of the slot that holds the store's keys.
func (s *server) askClusterNode(ctx context.Context, seed string) (address string, err error) {
	o := s.options(seed)
	o.OnConnect = nil // a replica can answer this query, too
	c := goredis.NewClient(o)
	defer func() { err = errors.Join(err, c.Close()) }()
	slot, err := c.ClusterKeySlot(ctx, s.keys.live()).Result()
	if err != nil {
		return "", err
	}
	shards, err := c.ClusterShards(ctx).Result()
	if err != nil {
		return "", err
	}
	for _, shard := range shards {
		containsSlot := func(r goredis.SlotRange) bool { return r.Start <= slot && slot <= r.End }
		if !slices.ContainsFunc(shard.Slots, containsSlot) {
			continue
		}
		for _, node := range shard.Nodes {
			if node.Role == "master" && node.Health == "online" {
				return completeAddress(node.Endpoint, node.Port, seed)
			}
		}
	}
	return "", fmt.Errorf("no node has slot %d", slot)
}

// completeAddress joins the host and port of a cluster node. If the host is unknown, it uses the host of seed, the node
// that reported it.
func completeAddress(host string, port int64, seed string) (string, error) {
	if host == "" || host == "?" {
		var err error
		host, _, err = net.SplitHostPort(seed)
		if err != nil {
			return "", err
		}
	}
	return net.JoinHostPort(host, strconv.FormatInt(port, 10)), nil
}

// relocate looks up the current primary after a command on the client failed, and switches to it if it has changed. It
// does nothing for a single server, or when the library's failover client follows the primary.
func (s *server) relocate(ctx context.Context, failed *goredis.Client) {
	if s.cfg.Mode != Cluster && s.sentinels == nil {
		return
	}
	s.relocateMu.Lock()
	defer s.relocateMu.Unlock()
	if s.client.Load() != failed {
		return // another goroutine has already switched
	}
	address, err := s.locate(ctx)
	if err != nil {
		return // the next failure will try again
	}
	if address == failed.Options().Addr {
		return
	}
	s.logger.Warn("another node of Redis has the store now", "address", address, "before", failed.Options().Addr)
	s.client.Store(goredis.NewClient(s.options(address)))
	s.formerClients = append(s.formerClients, failed) // other goroutines may still be using it
}

func (s *server) close() error {
	s.relocateMu.Lock()
	defer s.relocateMu.Unlock()
	err := s.client.Load().Close()
	for _, c := range s.formerClients {
		err = errors.Join(err, c.Close())
	}
	if s.sentinels != nil {
		err = errors.Join(err, s.sentinels.close())
	}
	return err
}

// eval runs an idempotent script, with retries.
func (s *server) eval(ctx context.Context, sc script, key string, args ...string) (reply any, err error) {
	err = s.withRetry(ctx, func(c *goredis.Client) error {
		cmd := sc.call(ctx, key, args)
		err := c.Process(ctx, cmd)
		if errors.Is(err, goredis.Nil) {
			err = nil
		}
		reply = cmd.Val()
		return err
	})
	return reply, err
}

// withRetry calls f with the current client, and retries after errors that can be cured at once: a broken connection, a
// script missing from the cache, or a change of primary. f must be idempotent.
func (s *server) withRetry(ctx context.Context, f func(c *goredis.Client) error) error {
	// Allow one extra retry for each pooled connection, because all of them may have been cut at once.
	extraRetries := s.cfg.Connections + readConnections
	for attempt := 1; ; attempt++ {
		c := s.client.Load()
		err := f(c)
		for wasCut(err) && extraRetries > 0 && ctx.Err() == nil {
			extraRetries--
			err = f(c)
		}
		if err == nil || attempt == maxTries || ctx.Err() != nil {
			return err
		}
		switch classifyError(err) {
		case scriptMissing:
			if err := loadScripts(ctx, c); err != nil {
				return err
			}
		case wrongServer:
			s.relocate(ctx, c)
		case slotMigrating:
			return err
		case unknownFailure: // Retry, because the connection may have broken while it was idle.
		default:
			return err
		}
	}
}

// execute sends a pipeline, and makes sure that a failure shows in the errors of its commands. The library does not set
// these errors if Redis refuses the login.
func execute(ctx context.Context, pipe goredis.Pipeliner) {
	cmds, err := pipe.Exec(ctx)
	if err == nil {
		return
	}
	if slices.ContainsFunc(cmds, func(c goredis.Cmder) bool { return c.Err() != nil }) {
		return
	}
	for _, c := range cmds {
		c.SetErr(err)
	}
}

// wasCut reports whether a connection was closed before the reply arrived, as opposed to a timeout.
func wasCut(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || neterr.Broken(err)
}

// maxTries limits the attempts for a command that fails for a reason that can be cured at once.
const maxTries = 3

// SilenceLibrary stops the go-redis library from logging to standard error. The same information is in the errors that
// it returns. The setting affects the whole process.
func SilenceLibrary() { goredis.SetLogger(silentLogger{}) }

type silentLogger struct{}

func (silentLogger) Printf(context.Context, string, ...any) {}

// Durability describes the settings of a Redis server that decide whether it can lose acknowledged writes.
type Durability struct {
	Version string
	// AOF reports whether the append-only file is enabled.
	AOF bool
	// Fsync is the appendfsync setting: "always", "everysec" or "no". It is empty if Redis does not reveal it.
	Fsync string
	// Replicas is the number of connected replicas.
	Replicas int
	// MaxMemory is the memory limit in bytes, or 0 for no limit. Policy is the eviction policy (maxmemory-policy).
	MaxMemory int64
	Policy    string
}

// durability queries the server's version and its settings for persistence, replication and memory.
func (s *server) durability(ctx context.Context) (d Durability, err error) {
	c := s.client.Load()
	text, err := c.Info(ctx, "everything").Result()
	if err != nil {
		return d, fmt.Errorf("ask Redis how it keeps data: %w", err)
	}
	info := infoFields(text)
	d = Durability{Version: info["redis_version"], AOF: info["aof_enabled"] == "1", Policy: info["maxmemory_policy"]}
	d.Replicas, _ = strconv.Atoi(info["connected_slaves"])
	d.MaxMemory, _ = strconv.ParseInt(info["maxmemory"], 10, 64)
	if values, err := c.ConfigGet(ctx, "appendfsync").Result(); err == nil { // A hosted Redis may refuse CONFIG GET.
		d.Fsync = values["appendfsync"]
	}
	return d, nil
}

// check returns an error if Redis is too old for the scripts, or if its eviction policy could delete transactions.
func (d Durability) check() error {
	major, _, _ := strings.Cut(d.Version, ".")
	if n, err := strconv.Atoi(major); err == nil && n < 7 {
		return fmt.Errorf("%w: this is Redis %s; want 7 or later", ErrConfig, d.Version)
	}
	if d.MaxMemory > 0 && strings.HasPrefix(d.Policy, "allkeys-") {
		return fmt.Errorf("%w: maxmemory-policy is %s: Redis would drop transactions and locks when its memory is full; set it to noeviction",
			ErrConfig, d.Policy)
	}
	return nil
}

// evictsLeases reports whether Redis evicts keys with a TTL when its memory is full.
// This matters for a node's lease, which is the key that shows that the node is
// alive, and which expires unless the node renews it.
func (d Durability) evictsLeases() bool { return strings.HasPrefix(d.Policy, "volatile-") }

// warnings describes the data that Redis can lose with these settings, and how to prevent that.
func (d Durability) warnings() []string {
	var list []string
	switch {
	case !d.AOF:
		list = append(list, "Redis has no append-only file: when it stops, it loses all writes acknowledged since its last snapshot; set appendonly yes and appendfsync always")
	case d.Fsync == "always":
	case d.Fsync == "":
		list = append(list, "Redis does not report its appendfsync (CONFIG GET is refused): unless that is always, it may lose acknowledged transactions when its machine fails")
	default:
		list = append(list, fmt.Sprintf("appendfsync is %s: when its machine fails, Redis loses the writes acknowledged in the last second or more; set it to always", d.Fsync))
	}
	if d.MaxMemory > 0 && d.evictsLeases() {
		list = append(list, fmt.Sprintf("maxmemory-policy is %s: when its memory is full, Redis evicts other programs' keys that have a time to live before it refuses new transactions; set it to noeviction", d.Policy))
	}
	return list
}

// validAddress reports whether text is host:port.
func validAddress(text string) bool {
	host, port, err := net.SplitHostPort(text)
	_, portErr := strconv.ParseUint(port, 10, 16)
	return err == nil && portErr == nil && host != ""
}

// allValid reports whether there is at least one address, and each address is host:port.
func allValid(addresses []string) bool {
	return len(addresses) > 0 && !slices.ContainsFunc(addresses, func(a string) bool { return !validAddress(a) })
}
