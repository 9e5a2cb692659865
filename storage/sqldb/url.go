package sqldb

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/protocol"
)

// DSN builds Config.DSN from the settings that Seata's users already have: the database type, the JDBC URL, the user
// and the password. The URL's prefix "jdbc:" is optional.
//
// Only the URL parameters that have a meaning for the Go driver are used. The remaining parameters are specific to the
// Java drivers, and are ignored.
//   - For MySQL, these are useSSL, sslMode, serverSslCert, sslcert, sslkey, connectTimeout and socketTimeout.
//   - For PostgreSQL, these are currentSchema, sslmode and other libpq parameters.
//
// A PostgreSQL URL may name several hosts, as in jdbc:postgresql://a:5432,b:5432/seata. The store then uses the host
// that accepts writes, regardless of targetServerType and target_session_attrs. Java's connectTimeout applies to each
// host.
func DSN(kind, address, user, password string) (string, error) {
	u, hosts, err := parseURL(strings.TrimPrefix(address, "jdbc:"))
	switch {
	case err != nil:
		var parse *url.Error
		if errors.As(err, &parse) {
			err = parse.Err // the inner error does not repeat the URL
		}
		return "", fmt.Errorf("%w: the URL of the database: %w; want jdbc:%s://host:port/database", ErrConfig, err, kind)
	case u.User != nil:
		return "", fmt.Errorf("%w: the URL of the database holds a user; give user and password by settings of their own", ErrConfig)
	case slices.Contains(hosts, "") || strings.Trim(u.Path, "/") == "":
		return "", fmt.Errorf("%w: %q: want jdbc:%s://host:port/database", ErrConfig, protocol.HideCredentials(address), kind)
	case len(hosts) > 1 && dialects[kind] != postgresqlDialect:
		return "", fmt.Errorf("%w: %q names several hosts; name one: an address that follows the primary", ErrConfig, protocol.HideCredentials(address))
	}
	d := dialects[kind]
	schemeMatches := dialects[u.Scheme] == d || (u.Scheme == "postgres" && d == postgresqlDialect)
	if d == nil || !schemeMatches {
		return "", fmt.Errorf("%w: %q is no URL for a database of type %q; want jdbc:mysql://…, jdbc:mariadb://… or jdbc:postgresql://…",
			ErrConfig, protocol.HideCredentials(address), kind)
	}
	if d == postgresqlDialect {
		return postgresqlDSN(u, hosts, user, password), nil
	}
	return mysqlDSN(u, user, password)
}

// authorityPattern splits a URL into its scheme, its list of hosts, and the rest. It does not match a URL that contains a
// user.
var authorityPattern = regexp.MustCompile(`^([^:/?#]+://)([^/?#@]*)([/?#].*)?$`)

// parseURL is like url.Parse, but accepts a comma-separated list of hosts, which it returns separately.
func parseURL(address string) (u *url.URL, hosts []string, err error) {
	singleHostURLs := []string{address}
	if parts := authorityPattern.FindStringSubmatch(address); parts != nil {
		singleHostURLs = nil
		for host := range strings.SplitSeq(parts[2], ",") {
			singleHostURLs = append(singleHostURLs, parts[1]+host+parts[3])
		}
	}
	for _, one := range singleHostURLs {
		u, err = url.Parse(one)
		if err != nil {
			return nil, nil, err
		}
		hosts = append(hosts, u.Host)
	}
	return u, hosts, nil
}

func mysqlDSN(u *url.URL, user, password string) (string, error) {
	cfg := mysql.NewConfig()
	cfg.User = user
	cfg.Passwd = password
	cfg.Net = "tcp"
	cfg.DBName = strings.Trim(u.Path, "/")
	cfg.Addr = withPort(u.Host, "3306")
	query := u.Query()
	var err error
	cfg.TLSConfig, err = mysqlTLS(query)
	if err != nil {
		return "", err
	}
	for name, field := range map[string]*time.Duration{"connectTimeout": &cfg.Timeout, "socketTimeout": &cfg.ReadTimeout} {
		if text := query.Get(name); text != "" {
			d, err := time.ParseDuration(text + "ms")
			if err != nil || d < 0 {
				return "", fmt.Errorf("%w: %s=%s in the URL of the database: want milliseconds", ErrConfig, name, text)
			}
			*field = d
		}
	}
	return cfg.FormatDSN(), nil
}

// mysqlTLS translates the TLS parameters of both Java drivers, MySQL's and MariaDB's, to the name of a TLS
// configuration of the Go driver. It registers that configuration if necessary.
//
// A client certificate is given with libpq's parameters sslcert and sslkey, because the Java drivers expect it in a
// Java-specific format.
func mysqlTLS(query url.Values) (name string, err error) {
	files := certs.Files{CA: strings.TrimPrefix(query.Get("serverSslCert"), "file:"), Cert: query.Get("sslcert"), Key: query.Get("sslkey")}
	// "true", "skip-verify" and "preferred" are the Go driver's built-in
	// configurations. The first verifies the certificate and the host name, the
	// second verifies nothing, and the third also allows a server without TLS.
	switch mode := strings.ToUpper(strings.ReplaceAll(query.Get("sslMode"), "-", "_")); mode {
	case "VERIFY_CA", "VERIFY_IDENTITY", "VERIFY_FULL":
		name = "true"
	case "REQUIRED", "TRUST":
		name = "skip-verify"
		files.CA = ""
	case "PREFERRED":
		name = "preferred"
	case "DISABLED", "DISABLE": // an empty name turns TLS off
	case "":
		if strings.EqualFold(query.Get("useSSL"), "true") {
			name = "preferred"
		}
	default:
		return "", fmt.Errorf("%w: sslMode=%s in the URL of the database: want REQUIRED, VERIFY_CA, VERIFY_IDENTITY, PREFERRED or DISABLED", ErrConfig, query.Get("sslMode"))
	}
	if name == "" || name == "preferred" {
		if files.Cert != "" || files.Key != "" {
			return "", fmt.Errorf("%w: sslcert and sslkey in the URL of the database are for connections with TLS: add sslMode=VERIFY_IDENTITY", ErrConfig)
		}
		return name, nil
	}
	if files == (certs.Files{}) {
		return name, nil
	}

	// The URL names certificate files, so the driver needs a custom configuration.
	source, err := certs.Open(files, slog.Default())
	if err != nil {
		return "", fmt.Errorf("%w: serverSslCert, sslcert and sslkey in the URL of the database: %w", ErrConfig, err)
	}
	c := source.Lasting()
	c.InsecureSkipVerify = name == "skip-verify"
	// A server may refuse to resume a session if it has not set up resumption for client certificates.
	c.ClientSessionCache = nil
	// The driver's registry is global, so the name includes the files, to keep
	// different configurations apart.
	name = fmt.Sprintf("%s %q", name, files)
	return name, mysql.RegisterTLSConfig(name, c)
}

func postgresqlDSN(u *url.URL, hosts []string, user, password string) string {
	for i, host := range hosts {
		hosts[i] = withPort(host, "5432")
	}
	dsn := url.URL{Scheme: "postgres", Host: strings.Join(hosts, ","), Path: u.Path, User: url.UserPassword(user, password)}
	kept := url.Values{}
	for name, values := range u.Query() {
		switch name {
		case "sslmode", "sslrootcert", "sslcert", "sslkey", "connect_timeout", "application_name", "options", "target_session_attrs":
			kept[name] = values
		case "currentSchema":
			kept["search_path"] = values
		}
	}
	if seconds := u.Query().Get("connectTimeout"); seconds != "" && len(hosts) > 1 && !kept.Has("connect_timeout") {
		kept.Set("connect_timeout", seconds)
	}
	dsn.RawQuery = kept.Encode()
	return dsn.String()
}

// withPort returns host as host:port, using the given port if host has none.
func withPort(host, port string) string {
	name, given, err := net.SplitHostPort(host)
	if err != nil {
		name = strings.Trim(host, "[]")
	}
	return net.JoinHostPort(name, cmp.Or(given, port))
}
