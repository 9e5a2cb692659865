package consul

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

// DefaultCheckTTL is the default of Config.CheckTTL.
const DefaultCheckTTL = 10 * time.Second

// Config locates Consul and selects the coordinator nodes. Only Address is required.
type Config struct {
	// Address is the HTTP API of a Consul agent: host:port, http://host:port or https://host:port. Prefer the agent on
	// the local machine.
	Address string
	// Cluster is the name of the Consul service under which the coordinator's nodes are registered. Java clients map
	// their transaction service group to this name. Default "default".
	Cluster string
	// Token is the ACL token, if Consul has access control. Resolve needs node:read, and service:read for the cluster.
	// Announce needs service:write instead of service:read. Registry.Centre needs key:read.
	Token string
	// TLS configures the connection to an agent that uses TLS. If it is nil, an https:// address uses the system's
	// certificate authorities.
	TLS *tls.Config
	// CheckTTL is how long a crashed node stays listed. Only Announce uses it. It must be from 1 s to 1 h; default 10
	// s.
	CheckTTL time.Duration
	// Logger receives warnings about invalid entries, and about another process that is registered with a node's
	// address. Nil means slog.Default.
	Logger *slog.Logger
}

// FromFile reads a Config from a Seata configuration file whose registry.type is consul. It selects the cluster that
// serves the transaction service group; an empty group means "default_tx_group". See package file for the file formats.
func FromFile(path, group string) (Config, error) {
	s, cluster, err := file.Registry(path, "consul", group)
	if err != nil {
		return Config{}, err
	}
	return Config{Address: s.Get("registry.consul.serverAddr"), Token: s.Get("registry.consul.aclToken"), Cluster: cluster}, nil
}

// withDefaults validates cfg and returns a copy with the defaults filled in, together with an HTTP client for the
// agent.
func (cfg Config) withDefaults() (Config, *webapi.Server, error) {
	cfg.Cluster = cmp.Or(cfg.Cluster, "default")
	isForbidden := func(r rune) bool { return r <= ' ' || r == 0x7f || r == '/' }
	if strings.ContainsFunc(cfg.Cluster, isForbidden) || cfg.Cluster == "." || cfg.Cluster == ".." {
		return cfg, nil, fmt.Errorf("consul: cluster %q: want a name without blanks, slashes and control characters", cfg.Cluster)
	}
	cfg.CheckTTL = cmp.Or(cfg.CheckTTL, DefaultCheckTTL)
	if cfg.CheckTTL < time.Second || cfg.CheckTTL > time.Hour {
		return cfg, nil, fmt.Errorf("consul: check TTL of %v: want 1s to 1h", cfg.CheckTTL)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	agent, err := webapi.New(cfg.Address, cfg.TLS)
	if err != nil {
		return cfg, nil, fmt.Errorf("consul: the agent's address: %w", err)
	}
	return cfg, agent, nil
}
