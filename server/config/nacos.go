package config

import "slices"

// Nacos holds the settings for the registry type "nacos".
type Nacos struct {
	// ServerAddr lists the Nacos servers, separated by commas, each as the host:port of its HTTP API.
	ServerAddr string
	// Namespace, Group and Application identify the coordinators' service in Nacos.
	Namespace, Group, Application string
	// Cluster is the name of the coordinator cluster to register in.
	Cluster string
	// Username and the password in PasswordFile are used if Nacos requires authentication.
	Username, PasswordFile string
	// ContextPath is the URL path under which Nacos serves its login endpoint.
	ContextPath string
	// Secure encrypts the connections to Nacos.
	Secure
}

func (n *Nacos) settings() []Setting {
	return slices.Concat([]Setting{
		{"registry.nacos.server-addr", "Nacos servers (2.0 or later), comma-separated, each as the host:port of its HTTP API; that port plus 1000 must be reachable too", asList(&n.ServerAddr), nil},
		{"registry.nacos.namespace", "id of the namespace in Nacos", asText(&n.Namespace), nil},
		{"registry.nacos.group", "group of the service in Nacos, or several, comma-separated", asList(&n.Group), nil},
		{"registry.nacos.application", "name of the service in Nacos", asText(&n.Application), nil},
		{"registry.nacos.cluster", "name of the Seata cluster to register in", asText(&n.Cluster), nil},
		{"registry.nacos.username", "Nacos user, if Nacos requires authentication", asText(&n.Username), nil},
		{"registry.nacos.password-file", "file with the Nacos user's password", asText(&n.PasswordFile), nil},
		{"registry.nacos.context-path", "context path of Nacos's HTTP API, which serves the login", asText(&n.ContextPath), nil},
	}, n.Secure.settings("registry.nacos", "Nacos"))
}
