package config

import "slices"

// Nacos is the registry of type nacos.
type Nacos struct {
	// ServerAddr are the members, as host:port of the HTTP API, with commas between.
	ServerAddr string
	// Namespace, Group and Application are Nacos's names of the coordinators' service.
	Namespace, Group, Application string
	// Cluster is the name of the cluster of coordinators to be listed in.
	Cluster string
	// Username and the content of PasswordFile are for a Nacos with authentication.
	Username, PasswordFile string
	// ContextPath is where Nacos serves the login.
	ContextPath string
	// Secure encrypts the connections to Nacos.
	Secure
}

func (n *Nacos) settings() []Setting {
	return slices.Concat([]Setting{
		{"registry.nacos.server-addr", "Nacos servers (2.0 or later), comma-separated, each as the host:port of its HTTP API; that port plus 1000 must be reachable too", list(&n.ServerAddr), nil},
		{"registry.nacos.namespace", "id of the namespace in Nacos", text(&n.Namespace), nil},
		{"registry.nacos.group", "group of the service in Nacos, or several, comma-separated", list(&n.Group), nil},
		{"registry.nacos.application", "name of the service in Nacos", text(&n.Application), nil},
		{"registry.nacos.cluster", "name of the Seata cluster to register in", text(&n.Cluster), nil},
		{"registry.nacos.username", "Nacos user, if Nacos requires authentication", text(&n.Username), nil},
		{"registry.nacos.password-file", "file with the Nacos user's password", text(&n.PasswordFile), nil},
		{"registry.nacos.context-path", "context path of Nacos's HTTP API, which serves the login", text(&n.ContextPath), nil},
	}, n.Secure.settings("registry.nacos", "Nacos"))
}
