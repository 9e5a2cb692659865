package appbench

import (
	"errors"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
)

// errInvalidURL replaces the parser's error, which would quote the password.
var errInvalidURL = errors.New("invalid DSN: want postgres://user:password@host:port/name")

// dsnForDatabase returns a DSN for the named database on this server. On PostgreSQL, name is a schema.
func (s Server) dsnForDatabase(name string) (string, error) {
	if s.Driver == "mysql" {
		cfg, err := mysql.ParseDSN(s.DSN)
		if err != nil {
			return "", err
		}
		cfg.DBName = name
		return cfg.FormatDSN(), nil
	}
	if !strings.Contains(s.DSN, "://") {
		return s.DSN + " search_path=" + name, nil
	}
	return editURL(s.DSN, func(u *url.URL) {
		u.RawQuery = strings.Join(append(parametersExcept(u, "search_path"), "search_path="+url.PathEscape(name)), "&")
	})
}

// dsnThrough returns a DSN that reaches the same server through a proxy of the simulated network n. If n is nil or the
// driver is SQLite, it returns the DSN unchanged.
func (s Server) dsnThrough(n *Network) (string, error) {
	switch {
	case n == nil, s.Driver == "sqlite":
		return s.DSN, nil
	case s.Driver == "mysql":
		cfg, err := mysql.ParseDSN(s.DSN)
		if err != nil {
			return "", err
		}
		cfg.Addr, err = n.Proxy(cfg.Net, cfg.Addr)
		cfg.Net = "tcp"
		return cfg.FormatDSN(), err
	}

	// The server is PostgreSQL.
	cfg, err := pgconn.ParseConfig(s.DSN)
	if err != nil {
		return "", errInvalidURL
	}
	address, err := n.Proxy(pgconn.NetworkAddress(cfg.Host, cfg.Port))
	if err != nil {
		return "", err
	}
	if !strings.Contains(s.DSN, "://") {
		host, port, err := net.SplitHostPort(address)
		return s.DSN + " host=" + host + " port=" + port, err
	}
	return editURL(s.DSN, func(u *url.URL) {
		u.Host = address
		u.RawQuery = strings.Join(parametersExcept(u, "host", "port"), "&")
	})
}

// editURL returns the URL dsn after edit has changed it.
func editURL(dsn string, edit func(*url.URL)) (string, error) {
	u, err := url.Parse(dsn)
	if err != nil {
		return "", errInvalidURL
	}
	edit(u)
	return u.String(), nil
}

// parametersExcept returns the other name=value pairs of u as they are written. url.Values would change them: unlike
// pgx, it reads "+" as a space, and drops a pair with a semicolon.
func parametersExcept(u *url.URL, names ...string) []string {
	return slices.DeleteFunc(strings.Split(u.RawQuery, "&"), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return pair == "" || slices.Contains(names, name)
	})
}
