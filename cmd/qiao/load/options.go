package load

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/scrape"
	"github.com/qiao-tx/qiao/protocol"
)

// Mode selects the type of the transactions' branches.
type Mode string

// The supported modes.
const (
	// AT branches each lock one row. The server responds to the commit before phase two.
	AT Mode = "at"
	// TCC branches lock nothing. The server responds to the commit after phase two.
	TCC Mode = "tcc"
	// Empty transactions have no branches, only a begin and a commit.
	Empty Mode = "empty"
)

// Options configures the load. If a field has a default, its zero value selects that default.
type Options struct {
	// Target is the coordinator's host:port. It can also be a comma-separated list of coordinators that share their
	// transactions. Connections are then distributed round-robin.
	Target string
	// Secure opens TLS connections to the servers. If it is nil, TLS is not used.
	Secure scrape.Dialer
	// Application is the application name under which the load generator registers. The default is qiao-bench.
	Application string
	// Token authenticates the application, if the server requires that.
	Token string
	// Metrics is the URL of the server's Prometheus metrics, or a comma-separated list with one URL per target. The
	// default is http://TARGET/metrics for each target, or https if Secure is set.
	Metrics string
	// Participant, if set, makes the transactions run over the HTTP API. It is the host:port on which the load
	// generator listens for the server's phase-two calls. Each caller then has its own connection.
	Participant string
	// Mode is the type of the branches. The default is AT.
	Mode Mode
	// Branches is the number of branches per transaction. The default is 2. It is ignored if Mode is Empty.
	Branches int
	// Concurrency is the number of callers, each of which runs one transaction at a time. The default is 64.
	Concurrency int
	// Connections is the number of connections that the callers share, at most Concurrency. The default is 4, or two
	// per target if that is more.
	Connections int
	// Duration is how long the load lasts, not counting the final wait for phase two. The default is 10 s.
	Duration time.Duration
	// Conflict is the fraction of transactions, from 0 to 1, whose first branch locks one of a few hot rows. After a
	// lock conflict the caller rolls back. It applies only to AT.
	Conflict float64
	// Reserve makes callers reserve each row before they register its branch, as the
	// Go SDK does. A reservation waits in the coordinator's lock queue until the row
	// is free. It applies only to AT.
	Reserve bool
	// Rate is the number of transactions to begin per second, regardless of the server's speed, as long as a caller is
	// free. If it is 0, each caller begins its next transaction as soon as the previous one ends.
	Rate float64
	// DrainTimeout limits the wait for outstanding phase-two requests after the load. The default is 60 s.
	DrainTimeout time.Duration
}

// ErrOptions means that the options are invalid.
var ErrOptions = errors.New("options")

func (o Options) withDefaults() (Options, error) {
	setDefault := func(p *int, value int) {
		if *p == 0 {
			*p = value
		}
	}
	if o.Mode == "" {
		o.Mode = AT
	}
	if o.Application == "" {
		o.Application = "qiao-bench"
	}
	setDefault(&o.Branches, 2)
	setDefault(&o.Concurrency, 64)
	setDefault(&o.Connections, min(max(4, 2*len(o.targets())), o.Concurrency))
	if o.Duration == 0 {
		o.Duration = 10 * time.Second
	}
	if o.DrainTimeout == 0 {
		o.DrainTimeout = time.Minute
	}
	if o.Metrics == "" {
		var urls []string
		scheme := "http://"
		if o.Secure != nil {
			scheme = "https://"
		}
		for _, target := range o.targets() {
			urls = append(urls, scheme+target+"/metrics")
		}
		o.Metrics = strings.Join(urls, ",")
	}
	if o.Mode == Empty {
		o.Branches = 0
	}
	return o, o.validate()
}

func (o Options) targets() []string { return strings.Split(o.Target, ",") }

func (o Options) dial(ctx context.Context, target string) (net.Conn, error) {
	if o.Secure != nil {
		return o.Secure(ctx, "tcp", target)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", target)
}

func (o Options) validate() error {
	for _, target := range o.targets() {
		if _, _, err := net.SplitHostPort(target); err != nil {
			return fmt.Errorf("%w: target %q: want host:port: %w", ErrOptions, target, err)
		}
	}
	switch o.Mode {
	case AT, TCC, Empty:
	default:
		return fmt.Errorf("%w: mode %q: want at, tcc or empty", ErrOptions, o.Mode)
	}
	for _, n := range []struct {
		name         string
		n, low, high int
	}{
		{"branches", o.Branches, 0, 1000},
		{"concurrency", o.Concurrency, 1, 100_000},
		{"connections", o.Connections, 1, o.Concurrency},
	} {
		if n.n < n.low || n.n > n.high {
			return fmt.Errorf("%w: %s %d: want %d to %d", ErrOptions, n.name, n.n, n.low, n.high)
		}
	}
	switch {
	case o.Participant != "" && strings.ContainsAny(o.Application+o.Token, "\r\n"):
		return fmt.Errorf("%w: over HTTP the application and its token must be one line each", ErrOptions)
	case o.Duration < 0:
		return fmt.Errorf("%w: duration %s is negative", ErrOptions, o.Duration)
	case !(o.Rate >= 0 && o.Rate <= 1e6): // also rejects NaN
		return fmt.Errorf("%w: rate %g: want 0 to 1,000,000 transactions a second", ErrOptions, o.Rate)
	case !(o.Conflict >= 0 && o.Conflict <= 1): // also rejects NaN
		return fmt.Errorf("%w: conflict %g: want a share from 0 to 1", ErrOptions, o.Conflict)
	case o.Conflict > 0 && o.Mode != AT:
		return fmt.Errorf("%w: conflict needs mode at: branches of mode %s lock nothing", ErrOptions, o.Mode)
	}
	return nil
}

func (o Options) branchType() protocol.BranchType {
	if o.Mode == TCC {
		return protocol.TypeTCC
	}
	return protocol.TypeAT
}

// resourceID returns a resource id of the same form as real programs use in this mode.
func (o Options) resourceID() string {
	if o.Mode == TCC {
		return "benchAction"
	}
	return "jdbc:mysql://bench:3306/db"
}
