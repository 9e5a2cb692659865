package config

import (
	"slices"
	"time"
)

// NamingServer is the registry of type seata: Seata's own naming server.
type NamingServer struct {
	// ServerAddr are the naming servers, as host:port, with commas between.
	ServerAddr string
	// Username and the content of PasswordFile are for naming servers with authentication.
	Username, PasswordFile string
	// Heartbeat is how often the server repeats there that it is there.
	Heartbeat time.Duration
	// Secure encrypts the connections to them.
	Secure
}

// settings have the names of Seata 2.1 before the later ones.
func (c *Config) namingServerSettings() []Setting {
	n := &c.NamingServer
	later := func(name string) []seataKey { return []seataKey{{name: "registry.seata." + name}} }
	return slices.Concat([]Setting{
		{"registry.namingserver.namespace", "namespace in Seata's naming server, in which /vgroup/v1/addVGroup maps transaction groups to a cluster", text(&c.Namespace), later("namespace")},
		{"registry.namingserver.cluster", "name of the Seata cluster to register in at the naming server, and to which /vgroup/v1/addVGroup maps transaction groups", text(&c.NamingCluster), later("cluster")},
		{"registry.namingserver.server-addr", "Seata's naming servers (registry.type seata), comma-separated, each host:port", list(&n.ServerAddr), later("server-addr")},
		{"registry.namingserver.username", "user of the naming servers, if they require authentication", text(&n.Username), later("username")},
		{"registry.namingserver.password-file", "file with that user's password", text(&n.PasswordFile), nil},
		{"registry.namingserver.heartbeat-period", "interval between heartbeats to the naming servers", period(&n.Heartbeat), later("heartbeat-period")},
	}, n.Secure.settings("registry.namingserver", "the naming servers"))
}
