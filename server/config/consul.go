package config

import (
	"slices"
	"time"
)

// Consul holds the settings for the registry type "consul".
type Consul struct {
	// ServerAddr is the host:port of a Consul agent's HTTP API.
	ServerAddr string
	// Cluster is the name of the coordinator cluster to register in. It is the service name in Consul.
	Cluster string
	// ACLTokenFile is the file with the ACL token, if Consul uses access control.
	ACLTokenFile string
	// CheckTTL is how long the server stays registered after it has died.
	CheckTTL time.Duration
	// Secure encrypts the connections to Consul.
	Secure
}

func (c *Consul) settings() []Setting {
	return slices.Concat([]Setting{
		{"registry.consul.server-addr", "Consul agent to register with, as the host:port of its HTTP API", asText(&c.ServerAddr), nil},
		{"registry.consul.cluster", "name of the Seata cluster to register in, which is the service name in Consul", asText(&c.Cluster), nil},
		{"registry.consul.acl-token-file", "file with an ACL token that may write this service, if Consul requires one", asText(&c.ACLTokenFile), nil},
		{"registry.consul.check-ttl", "how long a server stays registered after it has died", asDuration(&c.CheckTTL), nil},
	}, c.Secure.settings("registry.consul", "Consul"))
}
