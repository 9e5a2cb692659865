package sqldb

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// This file chooses the TLS level of the store's connections before the store opens. DESIGN.md has the reasons.

// tlsLevel says how well a connection to the database is protected. A higher level is stricter.
type tlsLevel int

const (
	tlsOff tlsLevel = iota
	tlsPreferred
	tlsRequired
	tlsVerifyCA
	tlsVerifyHost
)

func (l tlsLevel) String() string {
	return [...]string{
		tlsOff:        "no TLS",
		tlsPreferred:  "unverified TLS if the database offers it, and otherwise no TLS",
		tlsRequired:   "TLS without verification",
		tlsVerifyCA:   "TLS with a verified certificate for any host name",
		tlsVerifyHost: "TLS with a verified certificate and host name",
	}[l]
}

// tlsDemand is what a URL asks for. Always, minimum ≤ enforced ≤ wanted.
type tlsDemand struct {
	// minimum is the level below which the store does not open.
	minimum tlsLevel
	// wanted is the level below which the operator gets a Notice.
	wanted tlsLevel
	// enforced is the level of all connections, as long as the database meets it. It is less than wanted if only
	// old versions of the Java driver ask for more.
	enforced tlsLevel
}

func demandBetween(minimum, wanted tlsLevel) tlsDemand {
	wanted = max(minimum, wanted)
	return tlsDemand{minimum: minimum, wanted: wanted, enforced: wanted}
}

// Notice tells the operator about a part of a URL that is not honoured. It contains no secret.
type Notice struct{ Found, Remedy string }

// Negotiate returns the value for Config.DSN, and a Notice for everything in the URL that may concern security and is
// not honoured. If the URL asks for TLS without making it mandatory, Negotiate connects to find out how much of that
// demand the database meets. The notices are valid even if there is an error, which they may explain.
func (u *URL) Negotiate(ctx context.Context) (dsn string, notices []Notice, err error) {
	best, err := u.probeHosts(ctx)
	if err != nil {
		return "", u.Notices(), u.dialect.explain(fmt.Errorf("%w: connect: %w", ErrConfig, err))
	}
	u.negotiated = min(best.level, u.demand.enforced)
	if best.obstacle != nil {
		u.recordShortfall(u.negotiated, best.obstacle)
	}
	dsn, err = u.dsn(u.hosts, u.negotiated)
	return dsn, u.Notices(), err
}

// Notices returns the current notices. They differ from Negotiate's if the store has had to lower its TLS since.
func (u *URL) Notices() []Notice {
	notices := u.parameterNotices()
	if n := u.shortfall.Load(); n != nil {
		notices = append(notices, *n)
	}
	return notices
}

func (u *URL) recordShortfall(level tlsLevel, obstacle error) Notice {
	n := Notice{
		Found: fmt.Sprintf("the database does not provide the TLS that store.db.url asks for (%s): the store uses %v",
			strings.Join(strings.Fields(obstacle.Error()), " "), level),
		Remedy: "give the database a certificate that can be verified, and enforce TLS with " + u.enforcingSpelling,
	}
	u.shortfall.Store(&n)
	return n
}

func (u *URL) parameterNotices() (notices []Notice) {
	if names := u.parameters.ignored(); len(names) > 0 {
		notices = append(notices, Notice{
			Found: "these parameters of store.db.url are ignored, and may concern security: " + strings.Join(names, ", "),
			Remedy: "remove them; set the login with store.db.user and store.db.password-file, a client certificate with sslcert and sslkey, " +
				"and enforce TLS with " + u.enforcingSpelling,
		})
	}
	if u.parameters.unreadable {
		notices = append(notices, Notice{
			Found:  "a part of store.db.url is ignored because it is not properly encoded, and may concern security",
			Remedy: "separate parameters with &, and write ; as %3B, # as %23 and % as %25 in their values",
		})
	}
	return notices
}

// tlsSupport is the highest level at which a connection has succeeded.
type tlsSupport struct {
	level tlsLevel
	// obstacle is the error at the next higher level, or nil if level is the wanted level.
	obstacle error
}

// probeHosts returns the level that all reachable hosts support, so that the store can follow a failover. It fails if
// no host can be reached.
func (u *URL) probeHosts(ctx context.Context) (tlsSupport, error) {
	common := tlsSupport{level: u.demand.wanted}
	if u.demand.wanted == u.demand.minimum {
		return common, nil
	}
	var failures []error
	for _, host := range u.hosts {
		support, err := u.probeHost(ctx, host)
		if err == nil && support.obstacle != nil {
			// The database may just have started, or a connection may have broken. That must not lower the level.
			support, err = u.probeHost(ctx, host)
		}
		if err != nil {
			failures = append(failures, err)
		} else if support.level < common.level {
			common = support
		}
	}
	if len(failures) == len(u.hosts) {
		return common, errors.Join(failures...)
	}
	return common, nil
}

func (u *URL) probeHost(ctx context.Context, host string) (tlsSupport, error) {
	ctx, cancel := context.WithTimeout(ctx, defaultTimeout)
	defer cancel()
	return u.tryLevels(ctx, u.demand.wanted, func(level tlsLevel) error { return u.ping(ctx, host, level) })
}

// tryLevels connects at the highest level, and then at each lower level while TLS may be the cause of the failure.
func (u *URL) tryLevels(ctx context.Context, highest tlsLevel, connect func(tlsLevel) error) (tlsSupport, error) {
	support := tlsSupport{level: highest}
	for {
		err := connect(support.level)
		if err == nil || support.level == u.demand.minimum || ctx.Err() != nil || !mayBeCausedByTLS(err) {
			return support, err
		}
		support = tlsSupport{level: support.level - 1, obstacle: err}
	}
}

func (u *URL) ping(ctx context.Context, host string, level tlsLevel) error {
	dsn, err := u.dsn([]string{host}, level)
	if err != nil {
		return err
	}
	db, err := u.dialect.open(dsn, defaultTimeout, nil /* passwordNow */)
	if err != nil {
		return err
	}
	defer db.Close()
	return db.PingContext(ctx)
}

// mayBeCausedByTLS reports whether a connection that failed with err might succeed at a lower level. A failed handshake
// has no error type, so the other causes are ruled out. For example, a rejected password is not sent again without TLS.
func mayBeCausedByTLS(err error) bool {
	if perHost, ok := err.(interface{ Unwrap() []error }); ok { // from primaryConnector
		return slices.ContainsFunc(perHost.Unwrap(), mayBeCausedByTLS)
	}
	const badHandshake = 1043 // MySQL's error number
	if number := sqlerr.MySQLNumber(err); number != 0 {
		return number == badHandshake
	}
	if state := sqlerr.SQLState(err); state != "" {
		return state == noHBAEntry
	}
	return !errors.Is(err, context.DeadlineExceeded) && !errors.As(err, new(*net.DNSError))
}
