package sqldb

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/qiao-tx/qiao/protocol"
)

// URL is the parsed JDBC URL of a store's database, with the login. [URL.Negotiate] turns it into Config.DSN.
type URL struct {
	dialect    *dialect
	hosts      []string
	parameters *parameters
	demand     tlsDemand
	// enforcingSpelling names the parameters that make TLS mandatory, for notices.
	enforcingSpelling string
	// dsn returns the Go driver's DSN for some of the hosts.
	dsn func(hosts []string, level tlsLevel) (string, error)
	// negotiated is the level that Negotiate has chosen.
	negotiated tlsLevel
	// shortfall describes the latest failure to meet the demand, or is nil.
	shortfall atomic.Pointer[Notice]
}

// ParseURL reads the settings that Seata's users already have: the database type, the JDBC URL, the user and the
// password. The URL's prefix "jdbc:" is optional. docs/stores.md lists the parameters that are used.
//
// A PostgreSQL URL may name several hosts, as in jdbc:postgresql://a:5432,b:5432/seata. The store then uses the host
// that accepts writes, regardless of targetServerType and target_session_attrs. Java's connectTimeout applies to each
// host.
func ParseURL(kind, address, user, password string) (*URL, error) {
	u, hosts, err := parseWithHosts(strings.TrimPrefix(address, "jdbc:"))
	switch {
	case err != nil:
		var parse *url.Error
		if errors.As(err, &parse) {
			err = parse.Err // the inner error does not repeat the URL
		}
		return nil, fmt.Errorf("%w: the URL of the database: %w; want jdbc:%s://host:port/database", ErrConfig, err, kind)
	case u.User != nil:
		return nil, fmt.Errorf("%w: the URL of the database holds a user; give user and password by settings of their own", ErrConfig)
	case slices.Contains(hosts, "") || strings.Trim(u.Path, "/") == "":
		return nil, fmt.Errorf("%w: %q: want jdbc:%s://host:port/database", ErrConfig, protocol.HideCredentials(address), kind)
	case len(hosts) > 1 && dialects[kind] != postgresqlDialect:
		return nil, fmt.Errorf("%w: %q names several hosts; name one: an address that follows the primary", ErrConfig, protocol.HideCredentials(address))
	}
	d := dialects[kind]
	schemeMatches := dialects[u.Scheme] == d || (u.Scheme == "postgres" && d == postgresqlDialect)
	if d == nil || !schemeMatches {
		return nil, fmt.Errorf("%w: %q is no URL for a database of type %q; want jdbc:mysql://…, jdbc:mariadb://… or jdbc:postgresql://…",
			ErrConfig, protocol.HideCredentials(address), kind)
	}
	if d == postgresqlDialect {
		return postgresqlURL(u, hosts, user, password)
	}
	return mysqlURL(u, user, password)
}

// authorityPattern splits a URL into its scheme, its list of hosts, and the rest. It does not match a URL that contains a
// user.
var authorityPattern = regexp.MustCompile(`^([^:/?#]+://)([^/?#@]*)([/?#].*)?$`)

// parseWithHosts is like url.Parse, but accepts a comma-separated list of hosts, which it returns separately.
func parseWithHosts(address string) (u *url.URL, hosts []string, err error) {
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

// withPort returns host as host:port, using the given port if host has none.
func withPort(host, port string) string {
	name, given, err := net.SplitHostPort(host)
	if err != nil {
		name = strings.Trim(host, "[]")
	}
	return net.JoinHostPort(name, cmp.Or(given, port))
}
