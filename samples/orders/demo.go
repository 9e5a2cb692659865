package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/qiao-tx/qiao/saga/sagalog"
)

// demoExpiry is how long an order waits for its payment in the demo. A real order waits 30 minutes.
const demoExpiry = 2 * time.Second

// runDemo runs every scenario against two replicas of the order service, and prints
// the outcomes. It then checks the books: the tables of the stock, payment and
// shipping services must agree with those outcomes.
func runDemo(ctx context.Context, out io.Writer) error {
	dir, err := os.MkdirTemp("", "qiao-orders-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	logDB, err := openSQLite(filepath.Join(dir, "sagas.db"))
	if err != nil {
		return err
	}
	defer logDB.Close()
	if err := sagalog.CreateTables(ctx, logDB); err != nil {
		return err
	}
	servicesDB, err := openSQLite(filepath.Join(dir, "services.db"))
	if err != nil {
		return err
	}
	defer servicesDB.Close()
	servicesURL, stopServices, err := startLocalServices(ctx, servicesDB, "sqlite")
	if err != nil {
		return err
	}
	defer stopServices()

	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var replicas []string
	for _, node := range []string{"a", "b"} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		defer listener.Close()
		replicas = append(replicas, "http://"+listener.Addr().String())
		cfg := replicaConfig{node: node, servicesURL: servicesURL, expiry: demoExpiry}
		running.Go(func() { stop(runReplica(ctx, logDB, listener, cfg)) }) // a replica that fails ends the demo
	}

	fmt.Fprintf(out, "Two replicas take %d orders, which expire after %v. Each request goes to the other replica.\n\n", len(scenarios), demoExpiry)
	customers := make([]*customer, len(scenarios))
	var playing sync.WaitGroup
	for i, s := range scenarios {
		playing.Go(func() { customers[i] = playOrder(ctx, s, replicas, demoExpiry) })
	}
	playing.Wait()
	for _, c := range customers {
		if c.err != nil {
			return errors.Join(context.Cause(ctx), c.err)
		}
	}
	return report(ctx, out, servicesDB, replicas[0], customers)
}

func openSQLite(path string) (*sql.DB, error) {
	return sql.Open("sqlite", "file:"+path+"?_pragma=journal_mode(WAL)&_pragma=busy_timeout(60000)&_pragma=synchronous(OFF)")
}

// awaitBooks polls the books until they pass their check, for at most a minute.
// Waiting is necessary because a payment that an order has not used is refunded
// shortly after the order has ended, by the saga's OnUnreadSignal hook.
func awaitBooks(ctx context.Context, servicesDB *sql.DB, customers []*customer) (books, error) {
	deadline := time.Now().Add(time.Minute)
	for {
		b, err := readBooks(ctx, servicesDB)
		if err != nil {
			return b, err
		}
		if b.check(customers) == nil || time.Now().After(deadline) {
			return b, nil // after the deadline, the caller's own check reports the violations
		}
		sleep(ctx, 100*time.Millisecond)
	}
}

// report prints the outcome of each scenario. It returns an error if the books or the replica's lists of orders
// contradict those outcomes.
func report(ctx context.Context, out io.Writer, servicesDB *sql.DB, replica string, customers []*customer) error {
	b, err := awaitBooks(ctx, servicesDB, customers)
	if err != nil {
		return err
	}

	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "ORDER\tSTATE\tPAYMENTS\tREFUNDS\tREASON")
	for i, c := range customers {
		fmt.Fprintf(table, "%s\t%s\t%d\t%d\t%s\n", scenarios[i].name, c.status.State, len(c.payments), b.refunds(c), cmp.Or(c.status.Reason, "-"))
	}
	if err := table.Flush(); err != nil {
		return err
	}
	fmt.Fprintln(out)

	for _, state := range []sagalog.State{sagalog.StateRunning, sagalog.StateSucceeded, sagalog.StateUndone} {
		listed, err := listOrders(ctx, replica, state)
		if err != nil {
			return err
		}
		if err := checkList(listed, state, customers); err != nil {
			return err
		}
		fmt.Fprintf(out, "GET /orders?state=%s lists %d orders.\n", state, len(listed))
	}
	if err := b.check(customers); err != nil {
		return fmt.Errorf("the books are wrong:\n%w", err)
	}
	fmt.Fprintf(out, "\nThe books are exact: %s.\n", b.summary(customers))
	return nil
}
