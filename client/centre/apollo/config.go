package apollo

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"regexp"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

// These defaults are the same as in Java Seata and Apollo.
const (
	DefaultAppID     = "seata-server"
	DefaultCluster   = "default"
	DefaultNamespace = "application"
)

// Config locates Apollo and the application in it. Only Servers is required.
type Config struct {
	// Servers lists Apollo's config services, each as host:port or as a URL such as https://apollo.internal. The
	// address of a meta server works too, because every config service is also a meta server.
	Servers []string
	// AppID is the application in Apollo to which the settings belong. Default "seata-server", as in Java.
	AppID string
	// Cluster is the application's cluster in Apollo, which has nothing to do with clusters of coordinators. Default
	// "default".
	Cluster string
	// Secret is the secret of the application's access key, if it has one.
	Secret string
	// TLS configures the connections to config services that use TLS. If it is nil, an https:// address is verified
	// with the system's certificate authorities.
	TLS *tls.Config
}

// CentreFromFile reads Apollo's settings from one of Seata's configuration files, which must have the config.type
// apollo. It returns the Config for New, and the namespace for App.Centre. See package file for the file formats.
func CentreFromFile(path string) (cfg Config, namespace string, err error) {
	get, err := file.CentreSettingsAt(path, "apollo", "apolloConfigService", "apolloMeta")
	return Config{
		Servers: naming.List(cmp.Or(get("apolloConfigService"), get("apolloMeta"))),
		AppID:   get("appId"), Cluster: get("cluster"), Secret: get("apolloAccessKeySecret"),
	}, get("namespace"), err
}

// validName matches the names that Apollo allows for applications, clusters and namespaces.
var validName = regexp.MustCompile(`^[0-9a-zA-Z_-][0-9a-zA-Z_.-]*$`)

// withDefaults validates cfg. It returns a copy in which unset fields have their defaults, and a client for each config
// service.
func (cfg Config) withDefaults() (Config, []*webapi.Server, error) {
	cfg.AppID = cmp.Or(cfg.AppID, DefaultAppID)
	cfg.Cluster = cmp.Or(cfg.Cluster, DefaultCluster)
	for _, name := range []string{cfg.AppID, cfg.Cluster} {
		if !validName.MatchString(name) {
			return cfg, nil, fmt.Errorf("apollo: application and cluster %q: want letters, digits and - _ . only", name)
		}
	}
	if len(cfg.Servers) == 0 {
		return cfg, nil, errors.New("apollo: no address is given; name that of a config service, such as http://127.0.0.1:8080")
	}
	var servers []*webapi.Server
	for _, address := range cfg.Servers {
		s, err := webapi.New(webapi.WithPort(address), cfg.TLS)
		if err != nil {
			return cfg, nil, fmt.Errorf("apollo: the address of a config service: %w", err)
		}
		servers = append(servers, s)
	}
	return cfg, servers, nil
}
