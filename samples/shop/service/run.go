package service

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client"
)

// Names lists the shop's services.
var Names = []string{"order", "stock", "account", "points"}

// Config describes one service.
type Config struct {
	// Name is one of Names.
	Name string
	// Mode is the transaction mode. Empty means AT.
	Mode Mode
	// Coordinator is the transaction coordinator's host:port. Separate several addresses with commas.
	Coordinator string
	// Listen is the service's own host:port.
	Listen string
	// DSN is the service's own database: a MySQL DSN, or "file:" and the path of
	// a SQLite file.
	DSN string
	// Open opens the database at DSN.
	Open OpenDatabase
	// Peers holds the addresses of the services that the order service calls.
	Peers Addresses
	// Unchecked turns off checked commits, in which the coordinator verifies that a
	// transaction's branches match the calls that have succeeded. Seata's
	// coordinator and older Qiao coordinators cannot check commits, so they require
	// this setting.
	Unchecked bool
}

// shutdownTimeout is how long a stopping service waits for running requests and orders.
const shutdownTimeout = 10 * time.Second

// Run runs one service. It connects to the coordinator, opens the database, and serves requests until ctx ends. Only
// the order service calls other services, and customers reach it over HTTP.
func Run(ctx context.Context, cfg Config, transport Transport) error {
	if _, ok := Tables()[cfg.Name]; !ok {
		return fmt.Errorf("%w: there is no service %q: want one of %v", ErrUsage, cfg.Name, Names)
	}
	settings := qiao.Config{ApplicationID: "shop-" + cfg.Name, Addresses: strings.Split(cfg.Coordinator, ",")}
	if cfg.Unchecked {
		settings.Without = client.CheckedCommits
	}
	q, err := qiao.ConnectWith(ctx, settings)
	if err != nil {
		return err
	}
	defer closing(q.Close) // closes the database too

	db, err := cfg.Open(ctx, q, cfg.Mode, cfg.DSN)
	if err != nil {
		return err
	}
	ownDB := database{q: q, db: db, mode: cfg.Mode}

	switch cfg.Name {
	case "order":
		return runOrder(ctx, cfg, ownDB, transport)
	case "stock":
		take, putBack, err := operationsForMode(ctx, ownDB, stockStep(), stockAction())
		if err != nil {
			return err
		}
		return transport.Serve(ctx, q, cfg.Listen, Calls{Take: take, PutBack: putBack})
	case "account":
		debit, refund, err := operationsForMode(ctx, ownDB, accountStep(), accountAction())
		if err != nil {
			return err
		}
		return transport.Serve(ctx, q, cfg.Listen, Calls{Debit: debit, Refund: refund})
	default:
		award, revoke, err := operationsForMode(ctx, ownDB, pointsStep(), pointsAction())
		if err != nil {
			return err
		}
		return transport.Serve(ctx, q, cfg.Listen, Calls{Award: award, Revoke: revoke})
	}
}

// runOrder runs the order service, which begins the global transactions.
func runOrder(ctx context.Context, cfg Config, ownDB database, transport Transport) error {
	calls, closeConns, err := transport.Dial(ctx, ownDB.q, cfg.Peers)
	if err != nil {
		return err
	}
	defer closeConns()
	defer closing(ownDB.q.Close) // Running sagas still need the connections.
	write, drop, err := operationsForMode(ctx, ownDB, orderStep(), orderAction())
	if err != nil {
		return err
	}
	if cfg.Mode == Saga {
		s, err := setupSaga(ctx, ownDB, write, drop, calls)
		if err != nil {
			return err
		}
		return serveCustomers(ctx, cfg.Listen, s.place)
	}
	s := &orderService{q: ownDB.q, write: write, calls: calls}
	return serveCustomers(ctx, cfg.Listen, s.place)
}

// closing calls a Close method with a timeout of shutdownTimeout. It is meant for use with defer.
func closing(closeFunc func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	_ = closeFunc(ctx) // the coordinator finishes any open branches through another process
}
