package zookeeper

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

// DefaultSessionTimeout is the default of Config.SessionTimeout. Java uses the same value.
const DefaultSessionTimeout = 6 * time.Second

// Config locates ZooKeeper and selects the coordinator nodes. Only Servers is required.
type Config struct {
	// Servers are the members of ZooKeeper, each host:port. As in a connect string, the last one may end in a root path
	// (chroot), such as zk3:2181/shop.
	Servers []string
	// Cluster is the name under which the coordinator's nodes are registered. Java clients map their transaction
	// service group to this name. Default "default".
	Cluster string
	// Username and Password are the credentials for ZooKeeper's digest authentication scheme.
	Username, Password string
	// TLS enables and configures TLS. Servers must then name ZooKeeper's secure client port.
	TLS *tls.Config
	// SessionTimeout is how long a crashed node stays listed. ZooKeeper may choose a longer one. Default 6 s, as in
	// Java.
	SessionTimeout time.Duration
	// Logger receives warnings about invalid entries, and about another process that is registered with a node's
	// address. Nil means slog.Default.
	Logger *slog.Logger
}

// FromFile reads a Config from a Seata configuration file whose registry.type is zk. It selects the cluster that serves
// the transaction service group; an empty group means "default_tx_group". See package file for the file formats.
func FromFile(path, group string) (Config, error) {
	s, cluster, err := file.Registry(path, "zk", group)
	if err != nil {
		return Config{}, err
	}
	cfg := Config{
		Servers: Servers(s.Get("registry.zk.serverAddr")), Cluster: cluster,
		Username: s.Get("registry.zk.username"), Password: s.Get("registry.zk.password"),
	}
	if millis := s.Get("registry.zk.sessionTimeout"); millis != "" {
		n, err := strconv.ParseUint(millis, 10, 31)
		if err != nil {
			return Config{}, fmt.Errorf("%w %s: registry.zk.sessionTimeout is %q: want milliseconds", file.ErrConfig, path, millis)
		}
		cfg.SessionTimeout = time.Duration(n) * time.Millisecond
	}
	return cfg, nil
}

// Servers splits a comma-separated connect string, and adds port 2181 to addresses that have no port.
func Servers(list string) (servers []string) {
	for _, s := range naming.List(list) {
		host, _, _ := strings.Cut(s, "/")
		servers = append(servers, naming.WithPort(host, "2181")+s[len(host):])
	}
	return servers
}

// addressesAndChroot returns the addresses of Servers, and the root path or "".
func (cfg Config) addressesAndChroot() (addresses []string, chroot string) {
	addresses = slices.Clone(cfg.Servers)
	last := len(addresses) - 1
	if host, root, found := strings.Cut(addresses[last], "/"); found {
		addresses[last] = host
		chroot = strings.TrimRight("/"+root, "/")
	}
	return addresses, chroot
}

// withDefaults validates cfg and returns a copy with the defaults filled in.
func (cfg Config) withDefaults() (Config, error) {
	if len(cfg.Servers) == 0 {
		return cfg, errors.New("zookeeper: no server is given; name one such as 127.0.0.1:2181")
	}
	addresses, chroot := cfg.addressesAndChroot()
	for _, s := range addresses {
		if err := naming.Check(s); err != nil {
			return cfg, fmt.Errorf("zookeeper: server %q: %w", s, err)
		}
	}
	if chroot != "" && (path.Clean(chroot) != chroot || strings.ContainsFunc(chroot, unicode.IsControl)) {
		return cfg, fmt.Errorf("zookeeper: root path %q: want one such as /shop/prod", chroot)
	}
	if cfg.Cluster == "" {
		cfg.Cluster = "default"
	}
	isForbidden := func(r rune) bool { return r <= ' ' || r == 0x7f || r == '/' }
	if strings.ContainsFunc(cfg.Cluster, isForbidden) || cfg.Cluster == "." || cfg.Cluster == ".." {
		return cfg, fmt.Errorf("zookeeper: cluster %q: want a name without blanks, slashes and control characters", cfg.Cluster)
	}
	if (cfg.Username == "") != (cfg.Password == "") {
		return cfg, errors.New("zookeeper: give a username and a password, or neither")
	}
	if cfg.SessionTimeout == 0 {
		cfg.SessionTimeout = DefaultSessionTimeout
	}
	if cfg.SessionTimeout < time.Second || cfg.SessionTimeout > time.Hour {
		return cfg, fmt.Errorf("zookeeper: session timeout of %v: want 1s to 1h", cfg.SessionTimeout)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	return cfg, nil
}
