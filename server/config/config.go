package config

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"
	"unicode"
)

// Config is the set-up of one server. Default gives the zero-effort values;
// Load fills it and validates it.
type Config struct {
	// Listen is the host:port of the one port that serves the Seata protocol
	// and HTTP. Port 0 takes a free one.
	Listen string
	// SecondPort is another port on the host of Listen that serves the same; 0 is none.
	SecondPort int
	// InsecureListen allows a Listen that is not loopback although nothing is
	// encrypted and nobody is authenticated.
	InsecureListen bool
	// DistrustLoopback treats peers at loopback addresses as remote, because a proxy on this machine connects from there.
	DistrustLoopback bool
	// Advertise is the host or host:port in XIDs and towards clients. Empty:
	// the listening host, or the first address of a network card when that is a
	// wildcard. Without a port it takes the listening one.
	Advertise string
	// PortFile, when set, receives the address actually listened on once the
	// server serves.
	PortFile string

	// Data is the directory of the durable store and of the node's identity.
	Data string
	// DiskReserveMiB is the free space of the disk, in MiB, below which nothing
	// new is begun; 0 is none.
	DiskReserveMiB int
	// StoreMode names the store: "raft" is the embedded log, "db" a database and "redis"
	// a Redis that several servers can share.
	StoreMode string
	// DB says which database, for StoreMode "db".
	DB DB
	// Cluster says which servers keep the log together, for StoreMode "raft".
	Cluster Cluster
	// Redis says which Redis, for StoreMode "redis".
	Redis Redis

	// Centre has further settings.
	Centre Centre

	// LogFormat is "text" or "json", LogLevel "debug", "info", "warn" or "error".
	LogFormat, LogLevel string

	// MaxConnections bounds the open connections; further ones are closed.
	MaxConnections int
	// MaxRequests bounds the requests that are under way in the whole server;
	// further ones fail at once.
	MaxRequests int
	// MaxApplicationRequests bounds those of one application.
	MaxApplicationRequests int
	// MaxBranches bounds the branches of a transaction.
	MaxBranches int
	// OverloadLatency is how long new transactions may wait to begin before some are
	// refused; 0 refuses none.
	OverloadLatency time.Duration
	// FirstBytesTimeout is how long a new connection may take to show which
	// protocol it speaks.
	FirstBytesTimeout time.Duration
	// ReadIdleTimeout closes a Seata connection that was silent for so long;
	// 0 never does.
	ReadIdleTimeout time.Duration
	// DrainTimeout is how long a stopping server waits for what is under way.
	DrainTimeout time.Duration
	// BatchResponses lets clients from 1.5.0 and before 2.3.0 get each answer
	// to a merged request when it is ready, in a BatchResult, instead of all in a MergeResult.
	BatchResponses bool

	// RegistryType is where the server lists itself for clients: "file", which is
	// nowhere, "etcd3", "zk", "redis", "nacos", "consul", "eureka" or "seata". "raft" is like "file".
	RegistryType string
	// RegistryWait is how long a starting server may take to be listed before it
	// gives up; 0 serves at once and goes on trying.
	RegistryWait time.Duration
	// RegistryLeaveWait is how long a stopping server goes on as before after it has
	// left the list, so that clients have noticed.
	RegistryLeaveWait time.Duration
	// Namespace and NamingCluster are what transaction groups are mapped to on this server
	// (Seata's naming server).
	Namespace, NamingCluster string
	// Accounts are people's.
	Accounts Accounts
	SignOn   SignOn
	// HTTP lets applications run transactions over HTTP.
	HTTP HTTP
	// TLS encrypts connections.
	TLS TLS
	// CredentialsFile lists the applications that may register, and what they are known by;
	// empty admits whoever can connect.
	CredentialsFile string
	// Etcd says where etcd is, for RegistryType "etcd3", ZooKeeper for "zk", and RedisRegistry for
	// "redis".
	Etcd          Etcd
	ZooKeeper     ZooKeeper
	RedisRegistry RedisRegistry
	// Nacos says where Nacos is, for "nacos".
	Nacos Nacos
	// Consul says where Consul is, for "consul".
	Consul Consul
	// Eureka says where Eureka is, for "eureka".
	Eureka Eureka
	// NamingServer says where Seata's naming servers are, for "seata".
	NamingServer NamingServer

	// AnswerTimeout is how long a resource manager has for a phase-two request.
	AnswerTimeout time.Duration
	// RetryAfter is the wait after the first failed round of phase two; it
	// doubles with every further one up to RetryMax.
	RetryAfter, RetryMax time.Duration
	// Retention is how long a finished transaction answers with its outcome. 0 leaves it to the store: see Kept.
	Retention time.Duration
	// History is what is kept of finished transactions for people.
	History History
	// ParallelBranches has the branches of different resources of a transaction
	// commit, and roll back, at once; those of one resource keep their order.
	ParallelBranches bool
	// XANotFoundGrace is how long after its time-out an XA branch unknown to
	// the database may still appear.
	XANotFoundGrace time.Duration
	// XAFailureRollsBack turns a commit into a rollback if a client of Seata has reported an XA branch as failed.
	XAFailureRollsBack bool

	// UndoSaveDays is how old, in days, an undo log must be for the periodic
	// clean-up on the clients' databases; UndoDeletePeriod is the period.
	UndoSaveDays     int
	UndoDeletePeriod time.Duration
}

// DB is a store in a database.
type DB struct {
	// Type is "mysql", "mariadb" or "postgresql".
	Type string
	// URL is a JDBC URL without user and password: jdbc:mysql://host:port/database.
	URL string
	// User and the content of PasswordFile are the database's.
	User, PasswordFile string
	// Connections bounds those for reading; one more writes.
	Connections int
	// CreateTables has missing tables created at the start.
	CreateTables bool
	// Existing refuses a database without Seata's tables all the same. It is no setting: a store that is copied must be there.
	Existing bool
	// NodeLease is how long a server that is not heard of keeps its worker id and its
	// share of the due work.
	NodeLease time.Duration
}

// Default returns the configuration of a server that is told nothing.
func Default() Config {
	return Config{
		Listen:         "127.0.0.1:8091",
		Data:           "qiao-data",
		DiskReserveMiB: 256,
		StoreMode:      "raft",
		DB:             DB{Type: "mysql", Connections: 8, CreateTables: true, NodeLease: 6 * time.Second},
		Cluster:        Cluster{Name: "qiao", ElectionTimeout: time.Second},
		TLS:            TLS{PlainFrom: "127.0.0.0/8,::1"},
		Accounts:       defaultAccounts(),
		SignOn:         SignOn{Scopes: "openid,profile,email", NameClaim: "email", RoleClaim: "groups"},
		History:        defaultHistory(),
		HTTP:           HTTP{KeyRetention: 10 * time.Minute},
		Redis:          defaultRedis(),
		LogFormat:      "text",
		LogLevel:       "info",
		MaxConnections: 10_000,
		MaxRequests:    65_536,

		MaxApplicationRequests: 32_768,
		MaxBranches:            10_000,
		OverloadLatency:        150 * time.Millisecond,

		FirstBytesTimeout: 10 * time.Second,
		ReadIdleTimeout:   15 * time.Second,
		DrainTimeout:      30 * time.Second,
		RegistryType:      "file",
		Namespace:         "public",
		NamingCluster:     "default",
		RegistryLeaveWait: 3 * time.Second,
		Etcd:              Etcd{Cluster: "default", LeaseTTL: 10 * time.Second},
		ZooKeeper:         ZooKeeper{Cluster: "default", SessionTimeout: 6 * time.Second},
		RedisRegistry:     RedisRegistry{Cluster: "default"},
		Nacos:             Nacos{Namespace: "public", Group: "DEFAULT_GROUP", Application: "seata-server", Cluster: "default", ContextPath: "/nacos"},
		Eureka:            Eureka{Application: "default", LeaseTTL: 30 * time.Second},
		Consul:            Consul{Cluster: "default", CheckTTL: 10 * time.Second},
		NamingServer:      NamingServer{Heartbeat: 5 * time.Second},
		AnswerTimeout:     15 * time.Second,
		RetryAfter:        500 * time.Millisecond,
		RetryMax:          30 * time.Second,
		XANotFoundGrace:   time.Minute,
		UndoSaveDays:      7,
		UndoDeletePeriod:  24 * time.Hour,
	}
}

// Validate answers every mistake that the values show by themselves, joined.
func (c *Config) Validate() error {
	var errs []error
	bad := func(when bool, format string, args ...any) {
		if when {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	errs = append(errs, c.validateListen())
	bad(c.SecondPort < 0 || c.SecondPort > 65535, "second-port %d: want 1 to 65535, or 0 for none", c.SecondPort)
	bad(c.Data == "", "data: the directory of the store must be named")
	bad(c.DiskReserveMiB < 0 || c.DiskReserveMiB > 1<<30, "disk-reserve-mib %d: want 0 to 2^30", c.DiskReserveMiB)
	errs = append(errs, c.validateStore(), c.validateCluster(), c.validateTLS(), c.Centre.validate(), c.Accounts.validate(), c.SignOn.validate(), c.HTTP.validate())
	bad(!oneOf(c.LogFormat, "text", "json"), "log.format %q: want text or json", c.LogFormat)
	bad(!oneOf(c.LogLevel, "debug", "info", "warn", "error"), "log.level %q: want debug, info, warn or error", c.LogLevel)
	bad(c.MaxConnections < 1, "max-connections %d: want at least 1", c.MaxConnections)
	bad(c.MaxRequests < 1, "max-requests %d: want at least 1", c.MaxRequests)
	bad(c.MaxApplicationRequests < 1, "max-application-requests %d: want at least 1", c.MaxApplicationRequests)
	bad(c.MaxBranches < 1, "max-branches %d: want at least 1", c.MaxBranches)
	bad(c.ReadIdleTimeout != 0 && c.ReadIdleTimeout < time.Second,
		"read-idle-timeout %v: want at least 1s, or 0 for never; clients send a heartbeat every 5 to 10 seconds", c.ReadIdleTimeout)
	bad(c.UndoSaveDays < 1 || c.UndoSaveDays > 32767, "undo.save-days %d: want 1 to 32767", c.UndoSaveDays)
	errs = append(errs, c.validateRegistry(), c.validateGroups(), c.History.validate())
	for _, d := range []struct {
		key   string
		value time.Duration
	}{
		{"first-bytes-timeout", c.FirstBytesTimeout},
		{"drain-timeout", c.DrainTimeout},
		{"answer-timeout", c.AnswerTimeout},
		{"retry-after", c.RetryAfter},
		{"retry-max", c.RetryMax},
		{"xa-not-found-grace", c.XANotFoundGrace},
		{"undo.delete-period", c.UndoDeletePeriod},
	} {
		bad(d.value < time.Millisecond, "%s %v: want at least 1ms", d.key, d.value)
	}
	bad(c.Retention != 0 && c.Retention < time.Millisecond, "retention %v: want at least 1ms, or 0 for as long as suits the store", c.Retention)
	const shortest = 100 * time.Millisecond
	bad(c.AnswerTimeout >= time.Millisecond && c.AnswerTimeout < shortest,
		"answer-timeout %v: want at least %v; a number without a unit is milliseconds", c.AnswerTimeout, shortest)
	bad(c.RetryMax < c.RetryAfter, "retry-max %v is below retry-after %v", c.RetryMax, c.RetryAfter)
	return errors.Join(errs...)
}

// Kept is how long outcomes are kept. Clients ask for them within seconds, people within hours: the embedded log keeps one in
// about 20 bytes of memory, a database in a row.
func (c *Config) Kept() time.Duration {
	switch {
	case c.Retention != 0:
		return c.Retention
	case strings.EqualFold(c.StoreMode, "raft"):
		return 6 * time.Hour
	}
	return 3 * time.Minute
}

// validateStore leaves the form of the URL to the store itself.
func (c *Config) validateStore() error {
	switch db := c.DB; {
	case strings.EqualFold(c.StoreMode, "redis"):
		return c.Redis.validate()
	case strings.EqualFold(c.StoreMode, "raft"):
		if db.URL != "" {
			return errors.New("store.db.url is set, but store.mode is raft; write db to keep transactions in the database")
		}
	case !strings.EqualFold(c.StoreMode, "db"):
		return fmt.Errorf("store.mode %q: want raft, the embedded log, db or redis; this release knows no other store", c.StoreMode)
	case !oneOf(strings.ToLower(db.Type), "mysql", "mariadb", "postgresql"):
		return fmt.Errorf("store.db.type %q: want mysql, mariadb or postgresql", db.Type)
	case db.URL == "":
		return errors.New("store.db.url is missing: it says where the database is, as jdbc:mysql://host:port/database")
	case db.Connections < 1 || db.Connections > 1000:
		return fmt.Errorf("store.db.connections %d: want 1 to 1000", db.Connections)
	case db.NodeLease < time.Second:
		return fmt.Errorf("store.db.node-lease %v: want at least 1s", db.NodeLease)
	}
	return nil
}

func (c *Config) validateListen() error {
	host, _, err := net.SplitHostPort(c.Listen)
	if err != nil {
		return fmt.Errorf("listen %q: want host:port, such as 127.0.0.1:8091", c.Listen)
	}
	if isLoopback(host) || c.InsecureListen || c.TLS.ClientCertificates {
		return nil
	}
	return fmt.Errorf("listen %s: anyone who can reach this address could decide transactions; listen on a loopback address, demand certificates "+
		"of clients (tls.client-certificates), or set insecure-listen if the network itself is trusted", c.Listen)
}

func isLoopback(host string) bool {
	if strings.EqualFold(host, "localhost") {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.Unmap().IsLoopback()
}

// validateGroups checks what transaction groups are mapped to, as it stands in rows
// of Seata's vgroup_table.
func (c *Config) validateGroups() error {
	for key, value := range map[string]string{"registry.namingserver.namespace": c.Namespace, "registry.namingserver.cluster": c.NamingCluster} {
		if value == "" || len(value) > 255 || strings.ContainsFunc(value, unicode.IsControl) {
			return fmt.Errorf("%s %q: want a name of at most 255 characters", key, value)
		}
	}
	return nil
}

func oneOf(value string, allowed ...string) bool {
	for _, a := range allowed {
		if value == a {
			return true
		}
	}
	return false
}
