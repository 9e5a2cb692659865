package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/protocol/compress"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/tm"
)

// Config holds the settings of a Client. Only ApplicationID and either Addresses or Resolver are required.
type Config struct {
	// Addresses are the coordinator's nodes, each host:port. Exactly one of
	// Addresses and Resolver must be given.
	Addresses []string
	// Resolver finds the coordinator's nodes. See client/naming and the packages below it. If the Resolver needs to be
	// closed, close it after the Client.
	Resolver naming.Resolver
	// ResolveEvery is the interval at which the Resolver is polled. A naming.Watcher is also resolved at once after
	// each change. Default 30 s.
	ResolveEvery time.Duration

	// ApplicationID names the application. It must be the same in all the application's processes, because the
	// coordinator lets any process with that name finish the branches of another. Required.
	ApplicationID string
	// Group is the transaction service group, which a coordinator may map to a
	// cluster. Default "default_tx_group".
	Group string

	// Without turns safeguards off, as in Without: client.CheckedCommits | client.StrictWrites. By default all are on.
	Without Safeguard

	// TLS, if not nil, encrypts the connections to a Qiao server that has a certificate. Its RootCAs are the
	// authorities that issued the server's certificate; nil means the system's authorities. Its Certificates
	// authenticate the client, if the server asks for that. ServerName is filled in from each node's address.
	TLS *tls.Config

	// Token returns the secret that authenticates this application to a server that has a credentials-file. See
	// TokenFile and TokenVariable. A client certificate in TLS can replace the token. Do not send a token over a
	// network without TLS.
	//
	// Token is called for each connection, so a new secret needs no restart. It must not block, because Open and Close
	// wait for it.
	Token func() (string, error)

	// Codec selects the serialization of messages: "seata", "protobuf" or "hessian", in any letter case. The default is
	// "seata", which is the smallest and fastest. The coordinator responds with the same codec.
	//
	// A Java coordinator must list the codec in seata.transport.serialization. For protobuf, it also needs the module
	// seata-serializer-protobuf. That format cannot carry lock keys that are not UTF-8, and Java's implementation of it
	// cannot carry XA branches.
	Codec string
	// Compressor selects the compression of message bodies: "none", "gzip", "zip", "bzip2", "lz4", "deflater" or
	// "zstd", in any letter case. The coordinator responds with the same compression. Most bodies are so short that
	// compression costs more than it saves. Default "none".
	Compressor string

	// TMTimeout limits requests about whole transactions (begin, commit, rollback, status), including the wait for a
	// connection and all retries. An earlier deadline of the context takes precedence. Default 30 s.
	TMTimeout time.Duration
	// RMTimeout limits requests about branches in the same way. A branch registration with a request key (an
	// idempotency key) is retried whenever a third of this time passes without a response. It is also retried if the
	// coordinator's store does not confirm it. Default 15 s.
	RMTimeout time.Duration
	// ConnectTimeout limits one attempt to connect to a node and register with it. Default 5 s.
	ConnectTimeout time.Duration

	// TM configures the transaction manager: hooks, the failure handler, flow control and the degrade check. Its
	// Logger defaults to the client's. Optional.
	TM tm.Config

	// DoNotWait lets a service start while the coordinator is down. Open returns immediately, and data sources, TCC
	// actions and saga engines are registered when a node connects. Transactions wait for that connection, unless the
	// safeguard FailFast ends the wait.
	DoNotWait bool

	// OrderConcurrency limits how many phase-two requests ("orders", the coordinator's requests to commit or roll back
	// a branch) run concurrently for each resource.
	//
	// By default, the limit is 16, but requests that have run for more than 2 s do not count, up to a total of 64. So a
	// few hanging calls do not delay the other requests. AT commits never count while they wait for the batched
	// deletion of their undo records.
	OrderConcurrency int
	// OrderTimeout limits one phase-two request: after this time, the context that the resource received ends. The
	// coordinator retries a failed request. Default 60 s.
	OrderTimeout time.Duration

	// Logger logs connection changes and failed phase-two requests, but no message bodies. Nil means slog.Default.
	Logger *slog.Logger

	codec, compressor byte // the protocol ids of Codec and Compressor
	// centre is set by FromCentre, and is nil otherwise.
	centre *centreConfig
	// dial, if not nil, replaces the default way to connect to a node, which is TCP with optional TLS.
	dial func(ctx context.Context, address string) (net.Conn, error)
}

const (
	defaultGroup     = "default_tx_group"
	defaultTMTimeout = 30 * time.Second
	defaultRMTimeout = 15 * time.Second
)

// withDefaults validates cfg, and returns a copy in which unset fields have their defaults.
func (cfg Config) withDefaults() (Config, error) {
	hasAddresses := len(cfg.Addresses) > 0
	hasResolver := cfg.Resolver != nil
	if hasAddresses == hasResolver {
		return cfg, errors.New("give either Addresses or a Resolver: they say where the coordinator is")
	}
	if cfg.Resolver == nil {
		static, err := naming.NewStatic(cfg.Addresses...)
		if err != nil {
			return cfg, fmt.Errorf("the addresses of the coordinator: %w", err)
		}
		cfg.Resolver = static
	}

	if cfg.ApplicationID == "" {
		return cfg, errors.New("ApplicationID is missing: name the application, alike in all its processes")
	}
	if strings.ContainsAny(cfg.ApplicationID, ":\n") {
		return cfg, fmt.Errorf("ApplicationID %q: must not contain a colon or newline, which Seata uses as separators",
			cfg.ApplicationID)
	}
	if cfg.Group == "" {
		cfg.Group = defaultGroup
	}

	cfg, err := cfg.withEncoding()
	if err != nil {
		return cfg, err
	}

	durations := []struct {
		name         string
		value        *time.Duration
		defaultValue time.Duration
	}{
		{"TMTimeout", &cfg.TMTimeout, defaultTMTimeout},
		{"RMTimeout", &cfg.RMTimeout, defaultRMTimeout},
		{"ResolveEvery", &cfg.ResolveEvery, 30 * time.Second},
		{"ConnectTimeout", &cfg.ConnectTimeout, 5 * time.Second},
		{"OrderTimeout", &cfg.OrderTimeout, 60 * time.Second},
	}
	for _, d := range durations {
		if *d.value < 0 {
			return cfg, fmt.Errorf("%s is %v: must not be negative", d.name, *d.value)
		}
		if *d.value == 0 {
			*d.value = d.defaultValue
		}
	}

	if cfg.OrderConcurrency < 0 {
		return cfg, fmt.Errorf("OrderConcurrency is %d: must not be negative", cfg.OrderConcurrency)
	}
	if cfg.TLS != nil && cfg.TLS.ClientSessionCache == nil {
		cfg.TLS = cfg.TLS.Clone()
		// With a session cache, a reconnect skips most of the TLS handshake.
		cfg.TLS.ClientSessionCache = tls.NewLRUClientSessionCache(0)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.TM.Logger == nil {
		cfg.TM.Logger = cfg.Logger
	}
	return cfg, nil
}

// withEncoding checks Codec and Compressor and fills in their ids.
func (cfg Config) withEncoding() (Config, error) {
	if cfg.Codec == "" {
		cfg.Codec = "seata"
	}
	if cfg.Compressor == "" {
		cfg.Compressor = "none"
	}
	var err error
	cfg.codec, err = rpc.CodecByName(cfg.Codec)
	if err != nil {
		return cfg, fmt.Errorf("codec of the Config: %w", err)
	}
	cfg.compressor, err = compress.ByName(cfg.Compressor)
	if err != nil {
		return cfg, fmt.Errorf("compressor of the Config: %w", err)
	}
	return cfg, nil
}
