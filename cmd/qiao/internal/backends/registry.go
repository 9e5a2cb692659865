package backends

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"strings"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/consul"
	"github.com/qiao-tx/qiao/client/naming/etcd"
	"github.com/qiao-tx/qiao/client/naming/eureka"
	"github.com/qiao-tx/qiao/client/naming/nacos"
	"github.com/qiao-tx/qiao/client/naming/namingserver"
	"github.com/qiao-tx/qiao/client/naming/redis"
	"github.com/qiao-tx/qiao/client/naming/zookeeper"
	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/daemon"
	redisstore "github.com/qiao-tx/qiao/storage/redis"
)

// registrySpec holds the settings and the constructor for one kind of service registry, such as etcd or Nacos. The server
// announces its address there, so that clients can find it.
type registrySpec struct {
	// name is the product's name in messages, such as "ZooKeeper". section is the middle part of its settings' keys,
	// such as "zk" in registry.zk.server-addr.
	name, section string
	passwordFile  string
	config.Secure
	open func(password string, secure *tls.Config) (daemon.Registry, error)
}

// selectedRegistry returns the registry that the configuration selects. ok is false if it selects none.
func selectedRegistry(cfg *config.Config, logger *slog.Logger) (spec registrySpec, ok bool) {
	switch strings.ToLower(cfg.RegistryType) {
	case "etcd3":
		e := cfg.Etcd
		// etcd has no tls setting of its own, so the TLS files are loaded if a CA
		// file or a certificate is named.
		secure := config.Secure{TLS: e.CAFile+e.CertFile != "", CAFile: e.CAFile, CertFile: e.CertFile, KeyFile: e.KeyFile}
		return registrySpec{"etcd", "etcd3", e.PasswordFile, secure, func(password string, secure *tls.Config) (daemon.Registry, error) {
			return etcd.New(etcd.Config{
				Endpoints: etcd.Endpoints(e.ServerAddr), Cluster: e.Cluster, Username: e.Username, Password: password, TLS: secure,
				LeaseTTL: e.LeaseTTL, Logger: logger,
			})
		}}, true
	case "zk":
		z := cfg.ZooKeeper
		return registrySpec{"ZooKeeper", "zk", z.PasswordFile, z.Secure, func(password string, secure *tls.Config) (daemon.Registry, error) {
			return zookeeper.New(zookeeper.Config{
				Servers: zookeeper.Servers(z.ServerAddr), Cluster: z.Cluster, Username: z.Username, Password: password, TLS: secure,
				SessionTimeout: z.SessionTimeout, Logger: logger,
			})
		}}, true
	case "redis":
		r := cfg.RedisRegistry
		return registrySpec{"Redis", "redis", r.PasswordFile, r.Secure, func(password string, secure *tls.Config) (daemon.Registry, error) {
			redisstore.SilenceLibrary()
			return redis.New(redis.Config{
				Address: r.ServerAddr, Cluster: r.Cluster, Username: r.Username, Password: password, Database: r.Database, TLS: secure,
				Logger: logger,
			})
		}}, true
	case "nacos":
		n := cfg.Nacos
		return registrySpec{"Nacos", "nacos", n.PasswordFile, n.Secure, func(password string, secure *tls.Config) (daemon.Registry, error) {
			return nacos.New(nacos.Config{
				Servers: nacos.Servers(n.ServerAddr), Namespace: n.Namespace, Group: n.Group, Application: n.Application, Cluster: n.Cluster,
				Username: n.Username, Password: password, ContextPath: n.ContextPath, TLS: secure, Logger: logger,
			})
		}}, true
	case "consul":
		c := cfg.Consul
		return registrySpec{"Consul", "consul", c.ACLTokenFile, c.Secure, func(token string, secure *tls.Config) (daemon.Registry, error) {
			return consul.New(consul.Config{
				Address: c.ServerAddr, Cluster: c.Cluster, Token: token, CheckTTL: c.CheckTTL, TLS: secure, Logger: logger,
			})
		}}, true
	case "eureka":
		e := cfg.Eureka
		return registrySpec{"Eureka", "eureka", e.PasswordFile, e.Secure, func(password string, secure *tls.Config) (daemon.Registry, error) {
			return eureka.New(eureka.Config{
				ServiceURLs: naming.List(e.ServiceURL), Cluster: e.Application, Username: e.Username, Password: password,
				LeaseTTL: e.LeaseTTL, TLS: secure, Logger: logger,
			})
		}}, true
	case "seata":
		n := cfg.NamingServer
		return registrySpec{"the naming server", "namingserver", n.PasswordFile, n.Secure, func(password string, secure *tls.Config) (daemon.Registry, error) {
			return namingserver.New(namingserver.Config{
				Servers: namingserver.Servers(n.ServerAddr), Namespace: cfg.Namespace, Cluster: cfg.NamingCluster,
				Username: n.Username, Password: password, Heartbeat: n.Heartbeat, TLS: secure, Logger: logger,
			})
		}}, true
	}
	return registrySpec{}, false
}

// OpenRegistry creates a client for the service registry that the configuration selects, or returns nil if there is
// none. The client does not connect yet.
func OpenRegistry(cfg *config.Config, logger *slog.Logger) (daemon.Registry, error) {
	spec, ok := selectedRegistry(cfg, logger)
	if !ok {
		return nil, nil
	}
	prefix := "registry." + spec.section
	password, secure, err := readCredentials(spec.passwordFile, spec.Secure, logger)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", prefix, err)
	}
	password = cmp.Or(password, cfg.InlinePassword(prefix+".password-file"), cfg.InlinePassword(prefix+".acl-token-file"))
	opened, err := spec.open(password, secure)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", prefix, err)
	}
	r := &reloadingRegistry{
		current: opened, password: password,
		readPassword: passwordReader(spec.passwordFile, password),
		open:         func(password string) (daemon.Registry, error) { return spec.open(password, secure) },
	}
	if spec.section == "nacos" && cfg.Nacos.Group == "DEFAULT_GROUP" {
		// Qiao does not register in SEATA_GROUP by default, because another cluster may use that group. Its clients
		// would then spread their transactions over two independent sets of row locks.
		logger.Info("Seata's Spring Boot starters 1.4.2 to 1.6.1 look in the Nacos group SEATA_GROUP by default; " +
			"to serve them too, set registry.nacos.group to DEFAULT_GROUP,SEATA_GROUP")
	}
	encryptAdvice := "set " + prefix + ".tls"
	switch spec.section {
	case "etcd3":
		encryptAdvice = "write https:// in " + prefix + ".server-addr"
	case "eureka":
		encryptAdvice = "write https:// in " + prefix + ".service-url"
	}
	return tlsAdviceRegistry{r, certs.Other{Name: spec.name, Encrypt: encryptAdvice, Authorities: prefix + ".ca-file", Own: prefix + ".cert-file"}}, nil
}

// tlsAdviceRegistry wraps a registry, and extends its TLS errors with advice on which setting to change.
type tlsAdviceRegistry struct {
	daemon.Registry
	advice certs.Other
}

func (a tlsAdviceRegistry) Resolve(ctx context.Context) ([]string, error) {
	all, err := a.Registry.Resolve(ctx)
	return all, a.advice.Explain(err)
}

func (a tlsAdviceRegistry) Announce(ctx context.Context, address string, state func(error)) error {
	return a.Registry.Announce(ctx, address, func(err error) { state(a.advice.Explain(err)) })
}

// ServeGroups implements naming.Grouped. It forwards the call if the wrapped registry implements that interface.
func (a tlsAdviceRegistry) ServeGroups(groups func(context.Context) ([]string, error)) {
	if r, ok := a.Registry.(naming.Grouped); ok {
		r.ServeGroups(groups)
	}
}
