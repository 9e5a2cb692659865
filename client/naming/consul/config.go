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

// DefaultCheckTTL is how long a dead node stays listed.
const DefaultCheckTTL = 10 * time.Second

// Config locates Consul and selects the coordinator nodes. Only Address is required.
type Config struct {
	// Address is the HTTP API of a Consul agent, best of the one on this machine: host:port, http://host:port or
	// https://host:port.
	Address string
	// Cluster is the name of the service as which the coordinator's nodes are listed. Java clients find it by their
	// transaction service group. Default "default".
	Cluster string
	// Token is for a Consul with access control. It needs node:read, and service:read for the cluster, or service:write
	// to announce. Registry.Centre needs key:read.
	Token string
	// TLS is for an agent with TLS. Nil with https:// uses the system's authorities.
	TLS *tls.Config
	// CheckTTL is how long a crashed node stays listed. It matters to Announce only. From 1 s to 1 h; default 10 s.
	CheckTTL time.Duration
	// Logger gets warnings of invalid entries, and of another process that is listed under a node's address. Nil
	// means slog.Default.
	Logger *slog.Logger
}

// FromFile returns the Config that Seata's own configuration files give the clients of a transaction service group
// ("" is "default_tx_group"). See package file for the file formats.
func FromFile(path, group string) (Config, error) {
	s, cluster, err := file.Registry(path, "consul", group)
	if err != nil {
		return Config{}, err
	}
	return Config{Address: s.Get("registry.consul.serverAddr"), Token: s.Get("registry.consul.aclToken"), Cluster: cluster}, nil
}

// withDefaults returns a checked copy of cfg without zero values, and the agent.
func (cfg Config) withDefaults() (Config, *webapi.Server, error) {
	cfg.Cluster = cmp.Or(cfg.Cluster, "default")
	if strings.ContainsFunc(cfg.Cluster, func(r rune) bool { return r <= ' ' || r == 0x7f || r == '/' }) || cfg.Cluster == "." || cfg.Cluster == ".." {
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
