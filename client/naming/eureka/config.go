package eureka

import (
	"cmp"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

// Config locates Eureka and selects the coordinator nodes. Only ServiceURLs is required.
type Config struct {
	// ServiceURLs are the peers of one Eureka cluster, such as http://eureka:8761/eureka. As in Java, a URL may
	// contain user:password@.
	ServiceURLs []string
	// Cluster is the name of the Eureka application under which the coordinator's nodes are registered. It is
	// case-insensitive. Java clients map their transaction service group to this name. Default "default".
	Cluster string
	// Username and Password are sent with HTTP basic authentication to each URL that contains no credentials itself.
	Username, Password string
	// TLS configures the connections to https:// URLs. If it is nil, the system's certificate authorities are used.
	TLS *tls.Config
	// LeaseTTL is the duration of a registered node's lease. The node renews the lease every third of that time. It
	// must be from 3 s to 1 h; default 30 s.
	LeaseTTL time.Duration
	// PollInterval is how often Watch reads the list. Default 5 s, as in Java.
	PollInterval time.Duration
	// Logger receives warnings about invalid entries, and about another process that is registered with a node's
	// address. Nil means slog.Default.
	Logger *slog.Logger
}

// FromFile reads a Config from a Seata configuration file whose registry.type is eureka. It selects the cluster that
// serves the transaction service group; an empty group means "default_tx_group". See package file for the file formats.
func FromFile(path, group string) (Config, error) {
	s, cluster, err := file.Registry(path, "eureka", group)
	if err != nil {
		return Config{}, err
	}
	return Config{ServiceURLs: naming.List(s.Get("registry.eureka.serviceUrl")), Cluster: cluster}, nil
}

// validName matches names that are safe as a segment of a path.
var validName = regexp.MustCompile(`^[0-9a-zA-Z_-][0-9a-zA-Z_.-]*$`)

// withDefaults validates cfg and returns a copy with the defaults filled in.
func (cfg Config) withDefaults() (Config, error) {
	cfg.Cluster = cmp.Or(cfg.Cluster, "default")
	cfg.LeaseTTL = cmp.Or(cfg.LeaseTTL, 30*time.Second)
	cfg.PollInterval = cmp.Or(cfg.PollInterval, 5*time.Second)
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	switch {
	case len(cfg.ServiceURLs) == 0:
		return cfg, errors.New("no service URL is given; name one such as http://127.0.0.1:8761/eureka")
	case !validName.MatchString(cfg.Cluster):
		return cfg, fmt.Errorf("application %q: want letters, digits and - _ . only", cfg.Cluster)
	case (cfg.Username == "") != (cfg.Password == ""):
		return cfg, errors.New("give a username and a password, or neither")
	case cfg.LeaseTTL < 3*time.Second || cfg.LeaseTTL > time.Hour:
		return cfg, fmt.Errorf("lease of %v: want 3s to 1h", cfg.LeaseTTL)
	case cfg.PollInterval < 0:
		return cfg, fmt.Errorf("poll interval of %v: want a positive one", cfg.PollInterval)
	}
	return cfg, nil
}

// peer is the HTTP client for one server of a Eureka cluster.
type peer struct {
	*webapi.Server
	path   string // path is the path of the service URL, usually "/eureka".
	header http.Header
}

// newPeer returns the HTTP client for a service URL. Its errors do not quote the URL, because it may contain a
// password.
func (cfg Config) newPeer(serviceURL string) (peer, error) {
	u, err := url.Parse(serviceURL)
	// A password that is not percent-encoded can end up in the path, the query or the fragment.
	wellFormed := err == nil && u.Host != "" && u.RawQuery == "" && u.Fragment == "" && !strings.Contains(u.Path, "@")
	if !wellFormed {
		return peer{}, errors.New("want the form http://host:8761/eureka, with a password percent-encoded")
	}
	server, err := webapi.New(webapi.WithPort(u.Scheme+"://"+u.Host), cfg.TLS)
	if err != nil {
		return peer{}, err
	}

	header := http.Header{"Accept": {"application/json"}}
	user := cfg.Username
	password := cfg.Password
	if u.User != nil {
		user = u.User.Username()
		password, _ = u.User.Password()
	}
	if user != "" {
		header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user+":"+password)))
	}
	return peer{server, strings.TrimRight(u.Path, "/"), header}, nil
}
