package sqldb

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// postgresqlURL translates a URL of pgjdbc or libpq.
func postgresqlURL(u *url.URL, hosts []string, user, password string) (*URL, error) {
	for i, host := range hosts {
		hosts[i] = withPort(host, "5432")
	}
	p := parseParameters(u)
	kept := libpqParameters(p)
	if seconds := p.first("connectTimeout"); seconds != "" && len(hosts) > 1 && !kept.Has("connect_timeout") {
		kept.Set("connect_timeout", seconds)
	}
	format := func(hosts []string, query url.Values) string {
		dsn := url.URL{Scheme: "postgres", Host: strings.Join(hosts, ","), Path: u.Path, User: url.UserPassword(user, password)}
		dsn.RawQuery = strings.ReplaceAll(query.Encode(), "+", "%20") // pgx does not read "+" as a space
		return dsn.String()
	}

	// Ask the driver for the minimum, because it also reads variables such as PGSSLMODE.
	cfg, err := pgconn.ParseConfig(format(hosts, kept))
	if err != nil {
		return nil, fmt.Errorf("%w: the DSN: %w", ErrConfig, err)
	}
	demand := postgresqlDemand(p, levelOf(cfg))
	return &URL{
		dialect: postgresqlDialect, hosts: hosts, parameters: p, demand: demand,
		enforcingSpelling: "sslmode=verify-full&sslrootcert=CA.pem (or sslmode=require, which only encrypts)",
		dsn: func(selected []string, level tlsLevel) (string, error) {
			query := maps.Clone(kept)
			if level > demand.minimum {
				query.Set("sslmode", [...]string{tlsPreferred: "prefer", tlsRequired: "require", tlsVerifyCA: "verify-ca", tlsVerifyHost: "verify-full"}[level])
			}
			if len(selected) < len(hosts) {
				query.Set("target_session_attrs", "any") // the host may be a standby
			}
			return format(selected, query), nil
		},
	}, nil
}

// libpqParameters returns the parameters that are passed on to the Go driver, and marks them as used.
func libpqParameters(p *parameters) url.Values {
	kept := url.Values{}
	for i, given := range p.all {
		// As in libpq, a plus sign stands for itself, for example in a file's name.
		value, _ := url.PathUnescape(given.encoded) // parseParameters has checked the encoding
		switch given.name {
		case "sslrootcert", "sslcert", "sslkey", "connect_timeout", "application_name", "target_session_attrs":
			kept.Add(given.name, value)
		case "sslmode":
			kept.Add(given.name, strings.ToLower(value))
		case "currentSchema":
			kept.Add("search_path", value)
		case "options":
			// Between arguments, as in -c+work_mem=8MB, a plus sign can only be Java's encoding of a space.
			if strings.HasPrefix(given.encoded, "-c+") || strings.Contains(given.encoded, "+-") {
				value = given.value
			}
			kept.Add(given.name, value)
		default:
			continue
		}
		p.all[i].used = true
	}
	return kept
}

// levelOf returns the TLS level that a configuration of the Go driver enforces.
func levelOf(cfg *pgconn.Config) tlsLevel {
	switch {
	case cfg.TLSConfig == nil:
		return tlsOff
	case slices.ContainsFunc(cfg.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.TLSConfig == nil }):
		return tlsPreferred
	case !cfg.TLSConfig.InsecureSkipVerify:
		return tlsVerifyHost
	case cfg.TLSConfig.VerifyPeerCertificate != nil:
		return tlsVerifyCA
	}
	return tlsRequired
}

// postgresqlDemand interprets pgjdbc's parameter ssl, which means verify-full unless the URL has an sslmode.
func postgresqlDemand(p *parameters, minimum tlsLevel) tlsDemand {
	wanted := tlsVerifyHost
	if p.first("sslfactory") == "org.postgresql.ssl.NonValidatingFactory" {
		wanted = tlsRequired
		p.markUsed("sslfactory")
	}
	if !p.isOn("ssl") || p.first("sslmode") != "" {
		wanted = minimum
	}
	if !p.isOn("ssl") || wanted >= tlsRequired {
		p.markUsed("ssl")
	}
	return demandBetween(minimum, wanted)
}
