package etcd

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

// DefaultLeaseTTL is the default of Config.LeaseTTL. Java uses the same value.
const DefaultLeaseTTL = 10 * time.Second

const (
	minLeaseTTL = 2 * time.Second // etcd's minimum with its default timing settings
	maxLeaseTTL = time.Hour
)

// Config locates etcd and selects the coordinator nodes. Only Endpoints is required.
type Config struct {
	// Endpoints are the addresses of etcd's members, each http://host:port, https://host:port or host:port. The last
	// form is encrypted if TLS is set.
	Endpoints []string
	// Cluster is the name under which the coordinator's nodes are registered. Java clients map their transaction
	// service group to this name. Default "default".
	Cluster string
	// Username and Password are needed if etcd requires authentication.
	Username, Password string
	// TLS configures the connection to an etcd that uses TLS. If it is nil, an https:// endpoint uses the system's
	// certificate authorities.
	TLS *tls.Config
	// LeaseTTL is how long a crashed node stays listed. Only Announce uses it. It must be a whole number of seconds
	// from 2 s to 1 h; default 10 s, as in Java.
	LeaseTTL time.Duration
	// Logger receives warnings about invalid entries, and about another process that is registered with a node's
	// address. Nil means slog.Default.
	Logger *slog.Logger
}

// FromFile reads a Config from a Seata configuration file whose registry.type is etcd3. It takes the endpoints from
// registry.etcd3.serverAddr, and looks up the transaction service group's cluster in service.vgroupMapping. An empty
// group means "default_tx_group". See package file for the file formats.
func FromFile(path, group string) (Config, error) {
	s, cluster, err := file.Registry(path, "etcd3", group)
	if err != nil {
		return Config{}, err
	}
	return Config{Endpoints: Endpoints(s.Get("registry.etcd3.serverAddr")), Cluster: cluster}, nil
}

// Endpoints splits a comma-separated list of endpoints, and removes their trailing slashes.
func Endpoints(list string) (endpoints []string) {
	for _, e := range naming.List(list) {
		endpoints = append(endpoints, strings.TrimSuffix(e, "/"))
	}
	return endpoints
}

// withDefaults validates cfg and returns a copy with the defaults filled in.
func (cfg Config) withDefaults() (Config, error) {
	if len(cfg.Endpoints) == 0 {
		return cfg, errors.New("etcd: no endpoint is given; name one such as http://127.0.0.1:2379")
	}
	for _, e := range cfg.Endpoints {
		if err := cfg.checkEndpoint(e); err != nil {
			return cfg, err
		}
	}
	if cfg.Cluster == "" {
		cfg.Cluster = "default"
	}
	if strings.ContainsFunc(cfg.Cluster, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
		return cfg, fmt.Errorf("etcd: cluster %q: want a name without blanks and control characters", cfg.Cluster)
	}
	if (cfg.Username == "") != (cfg.Password == "") {
		return cfg, errors.New("etcd: give a username and a password, or neither")
	}
	if cfg.LeaseTTL == 0 {
		cfg.LeaseTTL = DefaultLeaseTTL
	}
	if cfg.LeaseTTL < minLeaseTTL || cfg.LeaseTTL > maxLeaseTTL || cfg.LeaseTTL%time.Second != 0 {
		return cfg, fmt.Errorf("etcd: lease of %v: want whole seconds from %v to %v", cfg.LeaseTTL, minLeaseTTL, maxLeaseTTL)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	return cfg, nil
}

// checkEndpoint returns an error unless endpoint has one of the forms that Config.Endpoints allows.
func (cfg Config) checkEndpoint(endpoint string) error {
	scheme, rest, found := strings.Cut(endpoint, "://")
	if !found {
		scheme = ""
		rest = endpoint
	}
	switch {
	case strings.Contains(rest, "@"):
		return errors.New("etcd: an endpoint holds credentials; give them as Username and Password")
	case scheme != "" && scheme != "http" && scheme != "https":
		return fmt.Errorf("etcd: endpoint %q: want http://host:port or https://host:port", endpoint)
	case scheme == "http" && cfg.TLS != nil:
		return fmt.Errorf("etcd: endpoint %q: it would not be encrypted although TLS is configured; write https", endpoint)
	}
	if err := naming.Check(rest); err != nil {
		return fmt.Errorf("etcd: endpoint %q: %w", endpoint, err)
	}
	return nil
}
