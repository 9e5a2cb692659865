package config

import "fmt"

// Secure holds the TLS settings for this server's connections to an external service, such as Redis or a registry.
type Secure struct {
	TLS bool
	// CAFile contains the CA certificates for verifying the service, in PEM. The default is the system's CAs. CertFile
	// and KeyFile are the client certificate and key that this server presents.
	CAFile, CertFile, KeyFile string
}

// settings binds the TLS keys under prefix. service is the name of the service in the help texts.
func (s *Secure) settings(prefix, service string) []Setting {
	return []Setting{
		{prefix + ".tls", "connect to " + service + " with TLS", asBool(&s.TLS), nil},
		{prefix + ".ca-file", "CA certificates, in PEM, for verifying " + service + "; default: the system's", asText(&s.CAFile), nil},
		{prefix + ".cert-file", "certificate to present to " + service + ", in PEM", asText(&s.CertFile), nil},
		{prefix + ".key-file", "the private key of " + prefix + ".cert-file, in PEM", asText(&s.KeyFile), nil},
	}
}

func (s *Secure) validate(prefix string) error {
	hasFiles := s.CAFile != "" || s.CertFile != "" || s.KeyFile != ""
	switch {
	case !s.TLS && hasFiles:
		return fmt.Errorf("%s.ca-file, cert-file and key-file are for connections with TLS: set %[1]s.tls, too", prefix)
	case (s.CertFile == "") != (s.KeyFile == ""):
		return fmt.Errorf("%s.cert-file and %[1]s.key-file belong together: set both, or neither", prefix)
	}
	return nil
}
