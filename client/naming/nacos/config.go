package nacos

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

// Config locates Nacos and selects the coordinator nodes. Only Servers is required.
type Config struct {
	// Servers are the members of the Nacos cluster. Each is the host:port of the HTTP API, such as nacos:8848. The gRPC
	// port, which is 1000 higher (9848), must be reachable too, as for every client of Nacos 2.x. If an address begins
	// with https://, both ports use TLS.
	Servers []string
	// Namespace is the ID of the Nacos namespace, not its display name. Default "public".
	Namespace string
	// Group is the Nacos group of both the service and the documents of Registry.Centre. As in Java, the default is
	// "DEFAULT_GROUP" for the service and "SEATA_GROUP" for the documents. The example configuration of Java's server
	// uses SEATA_GROUP for both.
	//
	// Group may be a comma-separated list. Announce then registers the node in each group, and all other methods use
	// the first group.
	Group string
	// Application is the name of the service. Default "seata-server".
	Application string
	// Cluster is the name under which the coordinator's nodes are registered. Java clients map their transaction
	// service group to this name. Default "default".
	Cluster string
	// Username and Password are needed if Nacos requires authentication.
	Username, Password string
	// ContextPath is the path prefix of Nacos's HTTP API, which is used only to log in. Default "/nacos".
	ContextPath string
	// TLS configures the connection to a Nacos whose gRPC port uses TLS. The login is then encrypted too, unless the
	// server's address begins with http://. If TLS is nil, an https:// address uses the system's certificate
	// authorities.
	TLS *tls.Config
	// Logger receives warnings about invalid entries, and about another process that is registered with a node's
	// address. Nil means slog.Default.
	Logger *slog.Logger
}

// FromFile reads a Config from a Seata configuration file whose registry.type is nacos. It selects the cluster that
// serves the transaction service group; an empty group means "default_tx_group". See package file for the file formats.
func FromFile(path, group string) (Config, error) {
	s, cluster, err := file.Registry(path, "nacos", group)
	if err != nil {
		return Config{}, err
	}
	get := func(key string) string { return s.Get("registry.nacos." + key) }
	return Config{
		Servers:     Servers(get("serverAddr")),
		Namespace:   get("namespace"),
		Group:       get("group"),
		Application: get("application"),
		Cluster:     cluster,
		Username:    get("username"),
		Password:    get("password"),
		ContextPath: get("contextPath"),
	}, nil
}

// Servers splits a comma-separated list of servers. Like Nacos's own client, it adds port 8848 to addresses that have
// no port.
func Servers(list string) (servers []string) {
	for _, s := range naming.List(list) {
		servers = append(servers, naming.WithPort(strings.TrimSuffix(s, "/"), "8848"))
	}
	return servers
}

// withDefaults validates cfg and returns a copy with the defaults filled in, together with the parsed servers.
func (cfg Config) withDefaults() (Config, []server, error) {
	nameSettings := map[string]struct {
		value        *string
		defaultValue string
	}{
		"namespace":   {&cfg.Namespace, "public"},
		"group":       {&cfg.Group, "DEFAULT_GROUP"},
		"application": {&cfg.Application, "seata-server"},
		"cluster":     {&cfg.Cluster, "default"},
	}
	for name, setting := range nameSettings {
		if *setting.value == "" {
			*setting.value = setting.defaultValue
		}
		if strings.ContainsFunc(*setting.value, invalidInName) {
			return cfg, nil, fmt.Errorf("nacos: %s %q: want letters, digits and -_.: alone", name, *setting.value)
		}
	}

	if (cfg.Username == "") != (cfg.Password == "") {
		return cfg, nil, errors.New("nacos: give a username and a password, or neither")
	}
	cfg.ContextPath = strings.Trim(cfg.ContextPath, "/")
	if cfg.ContextPath == "" {
		cfg.ContextPath = "nacos"
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}

	if len(cfg.Servers) == 0 {
		return cfg, nil, errors.New("nacos: no server is given; name one such as 127.0.0.1:8848")
	}
	var servers []server
	for _, address := range cfg.Servers {
		s, err := cfg.parseServer(address)
		if err != nil {
			return cfg, nil, fmt.Errorf("nacos: server: %w", err)
		}
		servers = append(servers, s)
	}
	return cfg, servers, nil
}

// invalidInName reports whether Nacos refuses a character in names.
func invalidInName(r rune) bool {
	isDigit := '0' <= r && r <= '9'
	isLetter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z'
	return !isDigit && !isLetter && !strings.ContainsRune("-_.:", r)
}

// server holds the addresses of one member of the Nacos cluster.
type server struct {
	address    string      // host:port of the HTTP API
	rpcAddress string      // host:port of the gRPC API
	baseURL    string      // base URL of the HTTP API
	tls        *tls.Config // for the gRPC API; nil means no TLS
}

// parseServer parses one element of Config.Servers.
func (cfg Config) parseServer(text string) (server, error) {
	scheme, address, found := strings.Cut(text, "://")
	if !found {
		scheme = "http"
		address = text
		if cfg.TLS != nil {
			scheme = "https"
		}
	}
	if strings.Contains(address, "@") {
		return server{}, errors.New("its address holds credentials; give them as Username and Password")
	}
	if scheme != "http" && scheme != "https" {
		return server{}, fmt.Errorf("%q: want host:port, http://host:port or https://host:port", text)
	}
	if err := naming.Check(address); err != nil {
		return server{}, err
	}

	host, number, err := net.SplitHostPort(address)
	if err != nil {
		return server{}, err
	}
	port, err := strconv.Atoi(number)
	if err != nil || port+rpcOffset > math.MaxUint16 {
		return server{}, fmt.Errorf("%q: the gRPC port is higher by %d, which would be none", text, rpcOffset)
	}

	s := server{
		address:    address,
		rpcAddress: net.JoinHostPort(host, strconv.Itoa(port+rpcOffset)),
		baseURL:    scheme + "://" + address + "/" + cfg.ContextPath,
		tls:        cfg.TLS,
	}
	if scheme == "https" && s.tls == nil {
		s.tls = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	return s, nil
}
