package config

import (
	"errors"
	"slices"
	"strings"
	"time"
)

// Eureka holds the settings for the registry type "eureka".
type Eureka struct {
	// ServiceURL lists the Eureka servers as comma-separated http://host:port/eureka.
	ServiceURL string
	// Application is the name of the coordinator cluster to register in.
	Application string
	// Username and the password in PasswordFile are used for HTTP basic authentication.
	Username, PasswordFile string
	// LeaseTTL is the duration of the server's lease.
	LeaseTTL time.Duration
	// Secure encrypts the connections to Eureka.
	Secure
}

func (e *Eureka) settings() []Setting {
	return slices.Concat([]Setting{
		{"registry.eureka.service-url", "Eureka servers, comma-separated, each as http://host:8761/eureka", asList(&e.ServiceURL), nil},
		{"registry.eureka.application", "name of the Seata cluster to register in, which is the application name in Eureka", asText(&e.Application), nil},
		{"registry.eureka.username", "user, if Eureka requires basic authentication", asText(&e.Username), nil},
		{"registry.eureka.password-file", "file with the Eureka user's password", asText(&e.PasswordFile), nil},
		{"registry.eureka.lease-ttl", "duration of the server's lease in Eureka; the server renews it three times in that period", asDuration(&e.LeaseTTL), nil},
	}, e.Secure.settings("registry.eureka", "Eureka"))
}

func (e *Eureka) validate() error {
	if strings.Contains(e.ServiceURL, "@") { // operators can read the settings, so they must not contain secrets
		return errors.New("registry.eureka.service-url holds credentials; " +
			"give them in registry.eureka.username and registry.eureka.password-file")
	}
	return e.Secure.validate("registry.eureka")
}
