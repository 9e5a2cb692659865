package sqldb

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/internal/certs"
)

// mysqlURL translates a URL of MySQL Connector/J or MariaDB Connector/J.
//
// A client certificate is given with libpq's parameters sslcert and sslkey, because the Java drivers expect it in a
// Java-specific format.
func mysqlURL(u *url.URL, user, password string) (*URL, error) {
	p := parseParameters(u)
	cfg := mysql.NewConfig()
	cfg.User = user
	cfg.Passwd = password
	cfg.Net = "tcp"
	cfg.DBName = strings.Trim(u.Path, "/")
	for name, field := range map[string]*time.Duration{"connectTimeout": &cfg.Timeout, "socketTimeout": &cfg.ReadTimeout} {
		if text := p.take(name); text != "" {
			d, err := time.ParseDuration(text + "ms")
			if err != nil || d < 0 {
				return nil, fmt.Errorf("%w: %s=%s in the URL of the database: want milliseconds", ErrConfig, name, text)
			}
			*field = d
		}
	}
	if p.isOn("allowPublicKeyRetrieval") { // the Go driver always allows it
		p.markUsed("allowPublicKeyRetrieval")
	}

	demand, err := mysqlDemand(u.Scheme, p)
	if err != nil {
		return nil, err
	}
	files := certs.Files{Cert: p.take("sslcert"), Key: p.take("sslkey")}
	if demand.minimum < tlsRequired && files != (certs.Files{}) {
		return nil, fmt.Errorf("%w: sslcert and sslkey in the URL of the database are for connections with TLS: add sslMode=VERIFY_IDENTITY", ErrConfig)
	}
	if demand.wanted >= tlsVerifyCA {
		files.CA = strings.TrimPrefix(p.take("serverSslCert"), "file:")
	}
	return &URL{
		dialect: mysqlDialect, hosts: []string{withPort(u.Host, "3306")}, parameters: p, demand: demand,
		enforcingSpelling: "sslMode=VERIFY_IDENTITY&serverSslCert=CA.pem (or sslMode=REQUIRED, which only encrypts)",
		dsn: func(hosts []string, level tlsLevel) (string, error) {
			name, err := mysqlTLSConfig(u.Hostname(), level, files)
			if err != nil {
				return "", err
			}
			c := cfg.Clone()
			c.Addr = hosts[0]
			c.TLSConfig = name
			return c.FormatDSN(), nil
		},
	}, nil
}

// mysqlMode translates a value of sslMode of either Java driver.
func mysqlMode(mode string) (level tlsLevel, known bool) {
	level, known = map[string]tlsLevel{
		"DISABLED": tlsOff, "DISABLE": tlsOff,
		"PREFERRED": tlsPreferred,
		"REQUIRED":  tlsRequired, "TRUST": tlsRequired,
		"VERIFY_CA":       tlsVerifyCA,
		"VERIFY_IDENTITY": tlsVerifyHost, "VERIFY_FULL": tlsVerifyHost,
	}[strings.ToUpper(strings.ReplaceAll(mode, "-", "_"))]
	return level, known
}

// olderTLSParameters are the parameters that sslMode has replaced in the two Java drivers.
var olderTLSParameters = []string{"useSSL", "requireSSL", "verifyServerCertificate", "trustServerCertificate", "disableSslHostnameVerification"}

// mysqlDemand returns the TLS that a URL's parameters ask for. Only the exact spelling sslMode can make TLS mandatory
// at the start.
func mysqlDemand(scheme string, p *parameters) (tlsDemand, error) {
	older := olderMySQLDemand(scheme, p)
	demand := older
	if p.isOff("useSSL") {
		demand = tlsDemand{}
	}
	if mode := p.first("sslMode"); mode != "" {
		level, known := mysqlMode(mode)
		if !known {
			return demand, fmt.Errorf("%w: sslMode=%s in the URL of the database: want REQUIRED, VERIFY_CA, VERIFY_IDENTITY, PREFERRED or DISABLED", ErrConfig, mode)
		}
		demand = demandBetween(level, level)
	}
	mode, _ := p.last("sslMode")
	if level, known := mysqlMode(mode); known {
		demand = demandBetween(demand.minimum, level)
		p.markUsed("sslMode")
	}
	// Report the older parameters if a weaker setting overrides what they ask for.
	asksForTLS := p.isOn("useSSL") || older.enforced >= tlsRequired
	if !asksForTLS || demand.enforced >= older.enforced {
		p.markUsed(olderTLSParameters...)
	}
	return demand, nil
}

// olderMySQLDemand interprets olderTLSParameters, except for useSSL=false. The scheme selects the Java driver.
func olderMySQLDemand(scheme string, p *parameters) tlsDemand {
	level := tlsPreferred
	switch {
	case p.isOn("verifyServerCertificate"):
		level = tlsVerifyCA
	case p.isOn("requireSSL"):
		level = tlsRequired
	case scheme == "mariadb":
		level = tlsOff
	}
	if !p.isOn("useSSL") {
		return demandBetween(tlsOff, level)
	}

	implied := tlsVerifyHost
	switch {
	case p.isOn("trustServerCertificate"), scheme == "mysql" && p.isOff("verifyServerCertificate"):
		implied = tlsRequired
	case p.isOn("disableSslHostnameVerification"), scheme == "mysql":
		implied = tlsVerifyCA
	}
	demand := demandBetween(tlsOff, max(level, implied))
	if strings.EqualFold(p.first("useSSL"), "true") {
		demand.minimum = tlsPreferred // with this spelling, a failed handshake never leads to plain text
	}
	if scheme == "mysql" {
		// For Connector/J 5.1, useSSL=true implies verification. Since 8.0.13, it implies nothing.
		demand.enforced = level
	}
	return demand
}

// mysqlTLSConfig returns the name of a TLS configuration of the Go driver, and registers it if necessary.
func mysqlTLSConfig(host string, level tlsLevel, files certs.Files) (name string, err error) {
	if level < tlsVerifyCA {
		files.CA = ""
	}
	if files == (certs.Files{}) {
		// These are the driver's built-in configurations.
		return [...]string{tlsOff: "", tlsPreferred: "preferred", tlsRequired: "skip-verify", tlsVerifyCA: "true", tlsVerifyHost: "true"}[level], nil
	}

	source, err := certs.Open(files, slog.Default())
	if err != nil {
		return "", fmt.Errorf("%w: serverSslCert, sslcert and sslkey in the URL of the database: %w", ErrConfig, err)
	}
	c := source.Lasting()
	c.InsecureSkipVerify = level == tlsRequired
	// Without a CA file the host name is always verified, because anyone can get a certificate from a public CA.
	if level == tlsVerifyCA && files.CA != "" {
		c.InsecureSkipVerify = true
		c.ServerName = host // a proxy may route by it
		c.VerifyConnection = func(state tls.ConnectionState) error { return verifyChain(state.PeerCertificates, c.RootCAs) }
	}
	// A server may refuse to resume a session if it has not set up resumption for client certificates.
	c.ClientSessionCache = nil
	// The driver's registry is global, so the name includes the files, to keep
	// different configurations apart.
	name = fmt.Sprintf("%s %d %q", host, level, files)
	return name, mysql.RegisterTLSConfig(name, c)
}

// verifyChain verifies a server's certificates, but not its host name. crypto/tls never passes an empty chain to a client.
func verifyChain(chain []*x509.Certificate, roots *x509.CertPool) error {
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates})
	return err
}
