package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Etcd holds the settings for the registry type "etcd3".
type Etcd struct {
	// ServerAddr lists the etcd members, separated by commas, each as http://host:port or https://host:port.
	ServerAddr string
	// Cluster is the name of the coordinator cluster to register in.
	Cluster string
	// Username and the password in PasswordFile are used if etcd requires authentication.
	Username, PasswordFile string
	// CAFile contains the CA certificates for verifying etcd, in PEM. The default is the system's CAs. CertFile and
	// KeyFile are the client certificate and key that this server presents to etcd.
	CAFile, CertFile, KeyFile string
	// LeaseTTL is how long the server stays registered after it has died.
	LeaseTTL time.Duration
}

// ZooKeeper holds the settings for the registry type "zk".
type ZooKeeper struct {
	// ServerAddr lists the ZooKeeper servers as comma-separated host:port.
	ServerAddr string
	// Cluster is the name of the coordinator cluster to register in.
	Cluster string
	// Username and the password in PasswordFile are used for ZooKeeper's digest authentication.
	Username, PasswordFile string
	// Secure encrypts the connections to ZooKeeper.
	Secure
	// SessionTimeout is how long the server stays registered after it has died.
	SessionTimeout time.Duration
}

// RedisRegistry holds the settings for the registry type "redis".
type RedisRegistry struct {
	// ServerAddr is the host:port of Redis, and Database is the database number.
	ServerAddr string
	Database   int
	// Cluster is the name of the coordinator cluster to register in.
	Cluster string
	// Username and the password in PasswordFile are used if Redis requires authentication.
	Username, PasswordFile string
	// Secure encrypts the connections to Redis.
	Secure
}

func (c *Config) registrySettings() []Setting {
	zk := &c.ZooKeeper
	redis := &c.RedisRegistry
	return slices.Concat([]Setting{
		{"registry.type", "registry that this server registers itself in: file or raft (none), etcd3, zk (ZooKeeper), redis, nacos, consul, eureka or seata (Seata's naming server)", asKeyword(&c.RegistryType), nil},
		{"registry.wait", "fail the start if the server cannot register within this time; 0 starts at once and keeps trying", asDuration(&c.RegistryWait), nil},
		{"registry.leave-wait", "how long a stopping server keeps serving after it has left the registry, so that clients can switch to others", asDuration(&c.RegistryLeaveWait),
			[]seataKey{{"transport.shutdown.wait", asSeconds(&c.RegistryLeaveWait)}}},
	}, c.namingServerSettings(), []Setting{
		{"registry.etcd3.server-addr", "endpoints of etcd, comma-separated, each http://host:port or https://host:port", asList(&c.Etcd.ServerAddr), nil},
		{"registry.etcd3.cluster", "name of the Seata cluster to register in", asText(&c.Etcd.Cluster), nil},
		{"registry.etcd3.username", "etcd user, if etcd requires authentication", asText(&c.Etcd.Username), nil},
		{"registry.etcd3.password-file", "file with the etcd user's password", asText(&c.Etcd.PasswordFile), nil},
		{"registry.etcd3.ca-file", "CA certificates that etcd's certificate is checked against, in PEM; default: the system's", asText(&c.Etcd.CAFile), nil},
		{"registry.etcd3.cert-file", "client certificate for etcd, in PEM", asText(&c.Etcd.CertFile), nil},
		{"registry.etcd3.key-file", "private key of the client certificate, in PEM", asText(&c.Etcd.KeyFile), nil},
		{"registry.etcd3.lease-ttl", "how long a server stays registered after it has died, in whole seconds", asDuration(&c.Etcd.LeaseTTL), nil},
		{"registry.zk.server-addr", "ZooKeeper servers, comma-separated, each host:port; a root path may follow the last server", asList(&zk.ServerAddr), nil},
		{"registry.zk.cluster", "name of the Seata cluster to register in", asText(&zk.Cluster), nil},
		{"registry.zk.username", "user for ZooKeeper's digest authentication", asText(&zk.Username), nil},
		{"registry.zk.password-file", "file with that user's password", asText(&zk.PasswordFile), nil},
		{"registry.zk.session-timeout", "how long a server stays registered after it has died", asDuration(&zk.SessionTimeout), nil},
	}, zk.Secure.settings("registry.zk", "ZooKeeper"), []Setting{
		{"registry.redis.server-addr", "Redis to register in, as host:port", asText(&redis.ServerAddr), nil},
		{"registry.redis.db", "Redis database number", asInt(&redis.Database), nil},
		{"registry.redis.cluster", "name of the Seata cluster to register in", asText(&redis.Cluster), nil},
		{"registry.redis.username", "Redis user; default: Redis's default user", asText(&redis.Username), nil},
		{"registry.redis.password-file", "file with the Redis user's password", asText(&redis.PasswordFile), nil},
	}, redis.Secure.settings("registry.redis", "Redis"))
}

// validateRegistry checks the registry settings. The registry's client checks the syntax of the addresses.
func (c *Config) validateRegistry() error {
	if c.RegistryWait < 0 || c.RegistryLeaveWait < 0 {
		return fmt.Errorf("registry.wait %v and registry.leave-wait %v: want 0 or more", c.RegistryWait, c.RegistryLeaveWait)
	}
	// The types file and raft need no settings. Every server responds to clients that use Seata's raft registry.
	knownType := strings.EqualFold(c.RegistryType, "file") || strings.EqualFold(c.RegistryType, "raft")

	// section is the registry's part of the setting keys, and addressExample shows the form of its address.
	registries := []struct{ kind, section, address, addressExample, user, password string }{
		{"etcd3", "etcd3", c.Etcd.ServerAddr, "http://host:port", c.Etcd.Username, c.Etcd.PasswordFile},
		{"zk", "zk", c.ZooKeeper.ServerAddr, "host:port", c.ZooKeeper.Username, c.ZooKeeper.PasswordFile},
		{"redis", "redis", c.RedisRegistry.ServerAddr, "host:port", "", ""},
		{"nacos", "nacos", c.Nacos.ServerAddr, "host:port", c.Nacos.Username, c.Nacos.PasswordFile},
		{"consul", "consul", c.Consul.ServerAddr, "host:port", "", ""},
		{"eureka", "eureka", c.Eureka.ServiceURL, "http://host:8761/eureka", c.Eureka.Username, c.Eureka.PasswordFile},
		{"seata", "namingserver", c.NamingServer.ServerAddr, "host:port", c.NamingServer.Username, c.NamingServer.PasswordFile},
	}
	for _, r := range registries {
		key := r.section + ".server-addr"
		if r.kind == "eureka" {
			key = "eureka.service-url"
		}
		if !strings.EqualFold(c.RegistryType, r.kind) {
			if r.address != "" {
				return fmt.Errorf("registry.%s is set, but registry.type is %s; write %s to be listed there", key, c.RegistryType, r.kind)
			}
			continue
		}
		knownType = true
		hasPassword := r.password != "" || c.InlinePassword("registry."+r.section+".password-file") != ""
		switch {
		case r.address == "":
			return fmt.Errorf("registry.%s is missing: it says where the registry is, as %s", key, r.addressExample)
		case r.kind != "redis" && (r.user != "") != hasPassword: // Redis allows a password without a user.
			return fmt.Errorf("registry.%s.username and registry.%s.password-file: give both or neither", r.section, r.section)
		}
	}

	switch {
	case !knownType:
		return fmt.Errorf("registry.type %q: want file, etcd3, zk, redis, nacos, consul, eureka or seata; this release knows no other registry", c.RegistryType)
	case (c.Etcd.CertFile == "") != (c.Etcd.KeyFile == ""):
		return errors.New("registry.etcd3.cert-file and registry.etcd3.key-file: give both or neither")
	}
	return errors.Join(
		c.ZooKeeper.Secure.validate("registry.zk"),
		c.RedisRegistry.Secure.validate("registry.redis"),
		c.Nacos.Secure.validate("registry.nacos"),
		c.Consul.Secure.validate("registry.consul"),
		c.Eureka.validate(),
		c.NamingServer.Secure.validate("registry.namingserver"),
	)
}
