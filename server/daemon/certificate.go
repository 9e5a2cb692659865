package daemon

import (
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"

	"github.com/qiao-tx/qiao/server/config"
)

// checkCertificate checks that the configured certificate is usable as a server certificate. An unusable certificate is
// an error in a cluster of several nodes, because the nodes would refuse each other. A single server only logs a
// warning, because its clients may skip TLS or its verification.
//
// origin reports where a setting came from, for use in the message. It may be nil.
func checkCertificate(cfg *config.Config, origin func(key string) string, logger *slog.Logger) error {
	source, err := openCertificates(cfg, logger)
	// The source is nil after an error, and also if TLS is not configured.
	if source == nil {
		return err
	}
	name := cfg.TLS.CertFile
	remedy := "issue one for the server: see qiao cert --help"
	if origin != nil {
		from := origin("tls.cert-file")
		name += " (set by " + from + ")"
		if from == config.Env("tls-cert-file") {
			remedy = "if it is meant for the commands, rename the variables QIAO_TLS_* to QIAO_CLIENT_TLS_*, " +
				"which a server ignores; otherwise " + remedy
		}
	}
	// The server presents the same certificate as a client of other nodes, so the
	// client configuration has it.
	leaf := source.Client("").Certificates[0].Leaf
	nodes, _ := cfg.Cluster.List() // The configuration has been validated.
	switch why := cannotServe(leaf); {
	case why != "" && len(nodes) > 1:
		return fmt.Errorf("the certificate %s %s, so the other nodes would refuse this one; %s", name, why, remedy)
	case why != "":
		logger.Warn("the certificate "+why+", so clients will refuse this server", "certificate", name, "remedy", remedy)
	case len(nodes) > 1 && leaf.VerifyHostname(hostOf(cfg.Advertise)) != nil:
		logger.Warn("the certificate is not valid for this node's address",
			"certificate", name, "address", cfg.Advertise, "remedy", remedy)
	}
	return nil
}

// cannotServe returns the reason why every verifying client would reject c as a server certificate, or "" if there is
// none.
func cannotServe(c *x509.Certificate) string {
	serves := func(u x509.ExtKeyUsage) bool { return u == x509.ExtKeyUsageServerAuth || u == x509.ExtKeyUsageAny }
	switch {
	case len(c.ExtKeyUsage) > 0 && !slices.ContainsFunc(c.ExtKeyUsage, serves):
		return "is not for servers (it lacks the usage serverAuth)"
	case len(c.DNSNames)+len(c.IPAddresses) == 0:
		return "names no host"
	}
	return ""
}
