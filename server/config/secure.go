package config

import "fmt"

// Secure is how this server connects to one of another make with TLS.
type Secure struct {
	TLS bool
	// CAFile holds the authorities that the other server's certificate may be of, in PEM; empty is
	// the system's. CertFile and KeyFile are this server's own.
	CAFile, CertFile, KeyFile string
}

// settings binds the keys under a prefix; of names the other server.
func (s *Secure) settings(prefix, of string) []Setting {
	return []Setting{
		{prefix + ".tls", "connect to " + of + " with TLS", yesNo(&s.TLS), nil},
		{prefix + ".ca-file", "CA certificates, in PEM, for verifying " + of + "; default: the system's", text(&s.CAFile), nil},
		{prefix + ".cert-file", "certificate to present to " + of + ", in PEM", text(&s.CertFile), nil},
		{prefix + ".key-file", "the private key of " + prefix + ".cert-file, in PEM", text(&s.KeyFile), nil},
	}
}

func (s *Secure) validate(prefix string) error {
	switch {
	case !s.TLS && s.CAFile+s.CertFile+s.KeyFile != "":
		return fmt.Errorf("%s.ca-file, cert-file and key-file are for connections with TLS: set %[1]s.tls, too", prefix)
	case (s.CertFile == "") != (s.KeyFile == ""):
		return fmt.Errorf("%s.cert-file and %[1]s.key-file belong together: set both, or neither", prefix)
	}
	return nil
}
