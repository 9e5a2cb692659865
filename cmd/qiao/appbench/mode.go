package appbench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// Mode is a way to run the benchmark's simulated customer orders, such as AT, XA or
// TCC, or a baseline without a coordinator.
type Mode struct {
	Name, About string
	// Baseline marks a mode that cannot roll back. In such a mode, no order is
	// declined (rolled back on purpose).
	Baseline bool
	// Only names the workloads to which the mode applies. Nil means all.
	Only []string
	// Open starts a service for one measurement. If the error matches errors.ErrUnsupported, the measurement is
	// skipped.
	Open func(ctx context.Context, s Setup) (Service, error)

	// holdsRows is true if a changed row stays locked against other orders until the global transaction ends.
	holdsRows bool
}

func (m Mode) String() string { return m.Name }

// Service is the application under test. It runs orders in one mode.
type Service struct {
	// Place runs an order, and returns nil if the order has committed. It is called concurrently.
	Place func(ctx context.Context, o Order) error
	Close func() error
}

// Modes returns all modes. A mode that needs a coordinator reads *cfg when it is opened, so the caller may still change
// *cfg after Modes returns.
//
// To add a variant of AT, add an entry to the list. Its function sets the option in the datasource.Config, and its Only
// field names the workloads on which the option matters.
func Modes(cfg *client.Config) []Mode {
	return []Mode{
		{
			Name: "none", About: "no coordinator: local transactions only",
			Baseline: true,
			Open:     openPlain,
		},
		{
			Name: "floor", About: "no coordinator, but AT's extra SQL (row images, undo records) written by hand",
			Baseline: true,
			Open:     openFloor,
		},
		{
			Name: "at", About: "AT with default settings",
			holdsRows: true,
			Open:      withDataSource(cfg, func(*datasource.Config, *Workload) {}),
		},
		{
			Name: "at-counter", About: "AT with the hot columns declared as counters",
			// A counter is a column that is only added to or subtracted from, so
			// orders can change it concurrently.
			Only: []string{"hot-counter", "flash-sale", "hot-last", "hot-autocommit", "shop"},
			Open: withDataSource(cfg, func(c *datasource.Config, w *Workload) { c.Counters = w.counters[0] }),
		},
		{
			Name: "at-maxconns", About: "AT with MaxConns in place of SetMaxOpenConns",
			Only:      []string{"small-pool", "small-pool-tx"},
			holdsRows: true,
			Open: withDataSource(cfg, func(c *datasource.Config, w *Workload) {
				c.MaxConns = w.MaxOpenConns
				w.MaxOpenConns = 0
			}),
		},
		{
			Name: "xa", About: "XA with default settings; not on SQLite",
			holdsRows: true,
			Open:      withDataSource(cfg, func(c *datasource.Config, _ *Workload) { c.Mode = datasource.XA }),
		},
		{
			Name: "tcc", About: "fenced TCC: try makes the change, cancel reverses it",
			Open: withClient(cfg, openTCC),
		},
	}
}

func openPlain(_ context.Context, s Setup) (Service, error) {
	p, err := s.Open(sql.Open)
	return p.service(), err
}

func (p Pools) service() Service {
	return Service{Place: func(ctx context.Context, o Order) error { return o.Run(ctx, p) }, Close: p.Close}
}

// opener is the type of Mode.Open.
type opener = func(context.Context, Setup) (Service, error)

// withDataSource returns an opener for a service that runs orders through package datasource. configure adjusts the
// data source's configuration, and may also change the workload's MaxOpenConns.
func withDataSource(cfg *client.Config, configure func(*datasource.Config, *Workload)) opener {
	return withClient(cfg, func(ctx context.Context, c *client.Client, s Setup) (Service, error) {
		source := datasource.Config{Driver: s.Driver}
		configure(&source, &s.Workload)
		p, err := s.openEach(func(database int, dsn string) (_ *sql.DB, err error) {
			source.DSN = dsn
			// configure has set the counters of the first database only to turn the
			// option on. Each database has its own list.
			if source.Counters != "" {
				source.Counters = s.Workload.counters[database]
			}
			if s.Driver == "pgx" {
				// When traffic is counted, dsn is only the name of a registered pgx configuration, so the resource id
				// is derived from the real DSN.
				source.ResourceID, err = datasource.PostgreSQLResourceID(s.DSN[database])
				if err != nil {
					return nil, err
				}
			}
			return datasource.Open(ctx, c.RM(), source)
		})
		if errors.Is(err, datasource.ErrNotSupported) {
			err = fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
		}
		return p.service(), err
	})
}

// withClient wraps open so that the service connects to the coordinator and runs each order in a global transaction.
func withClient(cfg *client.Config, open func(context.Context, *client.Client, Setup) (Service, error)) opener {
	return func(ctx context.Context, s Setup) (Service, error) {
		connectCtx, cancel := context.WithTimeout(ctx, waitTimeout)
		defer cancel()
		c, err := client.Open(connectCtx, *cfg)
		if err != nil {
			return Service{}, err
		}
		g := &globalTxService{client: c, name: s.Workload.Name}
		g.inner, err = open(ctx, c, s)
		if err != nil {
			return Service{}, errors.Join(err, c.Close(ctx))
		}
		return Service{Place: g.place, Close: g.close}, nil
	}
}

// waitTimeout is the timeout for waits outside of an order, such as connecting to the coordinator.
const waitTimeout = 30 * time.Second

// globalTxService wraps a service and runs each of its orders in a global transaction.
type globalTxService struct {
	client *client.Client
	name   string
	inner  Service

	mu         sync.Mutex
	rolledBack []string // XIDs of the orders that did not commit; close waits for them
}

func (g *globalTxService) place(ctx context.Context, o Order) error {
	var id string
	err := g.client.TM().Run(ctx, tm.Options{Name: g.name}, func(ctx context.Context) error {
		id = xid.FromContext(ctx)
		return g.inner.Place(ctx, o)
	})
	if err == nil || id == "" {
		return err
	}
	if errors.Is(err, tm.ErrOutcomeUnknown) { // Checking the books requires the real outcome, so wait for it.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), waitTimeout)
		defer cancel()
		if status, _ := g.client.TM().Wait(ctx, id); status == protocol.StatusCommitted {
			return nil
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.rolledBack = append(g.rolledBack, id)
	return err
}

// close waits for all rollbacks to finish, and then closes the client and the service. The databases are dropped next,
// and after that the coordinator would retry an unfinished rollback forever.
func (g *globalTxService) close() (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	for _, id := range g.rolledBack {
		_, err = g.client.TM().Wait(ctx, id)
		if err != nil {
			err = fmt.Errorf("transaction %s has not ended; see qiao tx show: %w", id, err)
			break
		}
	}
	return errors.Join(err, g.client.Close(ctx), g.inner.Close())
}
