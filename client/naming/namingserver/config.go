package namingserver

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

// DefaultHeartbeat is the default of Config.Heartbeat. Java uses the same value.
const DefaultHeartbeat = 5 * time.Second

// Config locates the naming servers and selects the coordinator nodes. Only Servers is required.
type Config struct {
	// Servers are the naming servers, each host:port, http://host:port or https://host:port.
	Servers []string
	// Namespace is the namespace within the naming server. Default "public".
	Namespace string
	// Group is the transaction service group. Resolve finds the coordinators that serve it, and Announce registers a
	// node as serving it. Default "default_tx_group".
	Group string
	// Cluster is the name under which Announce lists a node. Default "default".
	Cluster string
	// Username and Password are needed if the naming servers require authentication, which Seata supports from version
	// 2.3.
	Username, Password string
	// TLS configures the connections to naming servers that use TLS. If it is nil, an https:// address uses the
	// system's certificate authorities.
	TLS *tls.Config
	// Heartbeat is how often Announce renews a node's registration. Default 5 s, as in Java.
	//
	// With its default settings, a naming server removes a node after 90 s without a heartbeat, and notifies clients
	// within another minute.
	Heartbeat time.Duration
	// Logger receives warnings about invalid entries, about another process that is registered with a node's address,
	// and about naming servers that do not list a node. Nil means slog.Default.
	Logger *slog.Logger
}

// FromFile reads a Config for a transaction service group from a Seata configuration file whose registry.type is seata.
// An empty group means "default_tx_group". See package file for the file formats.
func FromFile(path, group string) (Config, error) {
	s, err := file.RegistrySettings(path, "seata")
	if err != nil {
		return Config{}, err
	}
	get := func(key string) string { return s.Get("registry.seata." + key) }
	cfg := Config{
		Servers: Servers(get("serverAddr")), Namespace: get("namespace"), Group: group, Cluster: get("cluster"),
		Username: get("username"), Password: get("password"),
	}
	if millis := get("heartbeatPeriod"); millis != "" {
		n, err := strconv.ParseUint(millis, 10, 31)
		if err != nil {
			return Config{}, fmt.Errorf("%w %s: registry.seata.heartbeat-period is %q: want milliseconds", file.ErrConfig, path, millis)
		}
		cfg.Heartbeat = time.Duration(n) * time.Millisecond
	}
	return cfg, nil
}

// Servers splits a comma-separated list of naming servers.
func Servers(list string) (servers []string) { return naming.List(list) }

// withDefaults validates cfg and returns a copy with the defaults filled in, together with an HTTP client for each
// naming server.
func (cfg Config) withDefaults() (Config, []*webapi.Server, error) {
	cfg.Namespace = cmp.Or(cfg.Namespace, "public")
	cfg.Group = cmp.Or(cfg.Group, "default_tx_group")
	cfg.Cluster = cmp.Or(cfg.Cluster, "default")
	for name, value := range map[string]string{"namespace": cfg.Namespace, "group": cfg.Group, "cluster": cfg.Cluster} {
		if len(value) > 255 || strings.ContainsFunc(value, unicode.IsControl) {
			return cfg, nil, fmt.Errorf("naming server: %s %q: want a name of at most 255 characters", name, value)
		}
	}
	if (cfg.Username == "") != (cfg.Password == "") {
		return cfg, nil, errors.New("naming server: give a username and a password, or neither")
	}
	cfg.Heartbeat = cmp.Or(cfg.Heartbeat, DefaultHeartbeat)
	if cfg.Heartbeat < 10*time.Millisecond || cfg.Heartbeat > time.Minute {
		return cfg, nil, fmt.Errorf("naming server: heartbeat of %v: want 10ms to 1m", cfg.Heartbeat)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if len(cfg.Servers) == 0 {
		return cfg, nil, errors.New("naming server: no address is given; name one such as 127.0.0.1:8081")
	}
	var servers []*webapi.Server
	for _, address := range cfg.Servers {
		s, err := webapi.New(address, cfg.TLS)
		if err != nil {
			return cfg, nil, fmt.Errorf("naming server: %w", err)
		}
		servers = append(servers, s)
	}
	return cfg, servers, nil
}
