package config

import (
	"slices"
	"time"
)

// NamingServer holds the settings for the registry type "seata", which is Seata's naming server.
type NamingServer struct {
	// ServerAddr lists the naming servers as comma-separated host:port.
	ServerAddr string
	// Username and the password in PasswordFile are used if the naming servers require authentication.
	Username, PasswordFile string
	// Heartbeat is the interval between heartbeats to the naming servers.
	Heartbeat time.Duration
	// Secure encrypts the connections to the naming servers.
	Secure
}

// namingServerSettings binds the keys of the naming server. The keys use Seata 2.1's prefix, registry.namingserver. The
// prefix of later versions, registry.seata, is accepted as an alias.
func (c *Config) namingServerSettings() []Setting {
	n := &c.NamingServer
	newerAlias := func(name string) []seataKey { return []seataKey{{name: "registry.seata." + name}} }
	return slices.Concat([]Setting{
		{"registry.namingserver.namespace", "namespace in Seata's naming server, in which /vgroup/v1/addVGroup maps transaction groups to a cluster", asText(&c.Namespace), newerAlias("namespace")},
		{"registry.namingserver.cluster", "name of the Seata cluster to register in at the naming server, and to which /vgroup/v1/addVGroup maps transaction groups", asText(&c.NamingCluster), newerAlias("cluster")},
		{"registry.namingserver.server-addr", "Seata's naming servers (registry.type seata), comma-separated, each host:port", asList(&n.ServerAddr), newerAlias("server-addr")},
		{"registry.namingserver.username", "user of the naming servers, if they require authentication", asText(&n.Username), newerAlias("username")},
		{"registry.namingserver.password-file", "file with that user's password", asText(&n.PasswordFile), nil},
		{"registry.namingserver.heartbeat-period", "interval between heartbeats to the naming servers", asDuration(&n.Heartbeat), newerAlias("heartbeat-period")},
	}, n.Secure.settings("registry.namingserver", "the naming servers"))
}
