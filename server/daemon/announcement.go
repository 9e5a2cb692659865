package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
)

// Registry is a service registry, such as etcd, in which clients look up coordinators. The server uses it to list
// itself and to see which other servers are listed.
type Registry interface {
	naming.Announcer
	naming.Resolver
	Close() error
}

// announcement keeps this server listed in a service registry, from the call of announce until the call of withdraw.
type announcement struct {
	registry Registry
	logger   *slog.Logger
	address  string
	sole     bool // sole is true if no other server uses this server's store.
	cancel   context.CancelFunc
	results  chan error // results holds the latest result of registering: nil for success, or the error.
	listed   bool       // listed is true if the latest attempt succeeded. Read it only after receiving from ended.
	// ended receives the result of Registry.Announce when that returns.
	ended chan error
}

// announce starts a goroutine that keeps the server listed under address. The goroutine outlives ctx, and runs until
// withdraw is called. sole says that no other server uses this server's store.
func announce(ctx context.Context, r Registry, address string, sole bool, logger *slog.Logger) *announcement {
	a := &announcement{registry: r, logger: logger, address: address, sole: sole, results: make(chan error, 1), ended: make(chan error, 1)}
	if isLoopback(address) {
		logger.Warn("the registry lists this server under an address that only this machine can reach; name another with --advertise", "address", address)
	}
	ctx, a.cancel = context.WithCancel(context.WithoutCancel(ctx))
	go func() { // withdraw waits for this goroutine.
		a.ended <- r.Announce(ctx, address, func(err error) { a.recordResult(ctx, err) })
	}()
	return a
}

// recordResult logs the result of an attempt to register, and passes it to awaitListed. It replaces an earlier result that has
// not been received yet.
func (a *announcement) recordResult(ctx context.Context, err error) {
	if err == nil {
		a.logger.Info("listed in the registry", "address", a.address)
		a.warnOfOthers(ctx)
	} else {
		a.logger.Warn("not listed in the registry; trying again", "address", a.address, "error", err)
	}
	a.listed = err == nil
	select {
	case <-a.results:
	default:
	}
	a.results <- err
}

// warnOfOthers logs a warning if the registry lists other servers although this server does not share its store.
// Clients may use any listed server, but a server with a private store cannot continue a transaction that another
// server began.
func (a *announcement) warnOfOthers(ctx context.Context) {
	all, err := a.registry.Resolve(ctx)
	others := slices.DeleteFunc(all, func(address string) bool { return address == a.address })
	if err == nil && len(others) > 0 && a.sole {
		a.logger.Warn("the cluster lists other coordinators, too; each finishes only the transactions that it began, "+
			"unless all keep them in one database (store.mode db)", "others", others)
	}
}

// throttledRead wraps read in a cache, for a caller that polls often. A successful result is reused for twenty times as
// long as the read took: after a read of 100 ms, for 2 s. This limits the load of expensive reads, such as a scan of
// all keys in Redis.
func throttledRead(read func(context.Context) ([]string, error)) func(context.Context) ([]string, error) {
	var mu sync.Mutex
	var cached []string
	var cachedUntil time.Time
	return func(ctx context.Context) ([]string, error) {
		mu.Lock()
		defer mu.Unlock()
		begun := time.Now()
		if begun.Before(cachedUntil) {
			return cached, nil
		}
		names, err := read(ctx)
		if err == nil {
			cached = names
			cachedUntil = time.Now().Add(20 * time.Since(begun))
		}
		return names, err
	}
}

// awaitListed blocks until the server is listed in the registry. If that takes longer than wait, it returns an error
// with the latest cause.
func (a *announcement) awaitListed(ctx context.Context, wait time.Duration) error {
	timeout := time.NewTimer(wait)
	defer timeout.Stop()
	var cause error
	for {
		select {
		case cause = <-a.results:
			if cause == nil {
				return nil
			}
		case <-ctx.Done():
			return nil // The server was asked to stop, which is not a failure.
		case <-timeout.C:
			if cause == nil {
				cause = errors.New("the registry has not answered")
			}
			return fmt.Errorf("not listed in the registry within %v: %w; correct that, or omit registry.wait to start without being listed", wait, cause)
		}
	}
}

// deregisterTimeout is how long a server that must stop immediately still tries to remove itself from the registry.
const deregisterTimeout = time.Second

// withdraw removes the server from the registry and closes the registry. It then waits for leaveWait, so that clients
// have time to notice, or until ctx ends.
func (a *announcement) withdraw(ctx context.Context, leaveWait time.Duration) {
	a.cancel()
	err := a.awaitEnd(ctx)
	closeErr := a.registry.Close()
	err = cmp.Or(err, closeErr)
	switch {
	case err != nil:
		a.logger.Warn("still listed in the registry; its lease will end", "address", a.address, "error", err)
		return
	case !a.listed:
		return
	}
	a.logger.Info("no longer listed in the registry", "address", a.address)
	pause := time.NewTimer(leaveWait)
	defer pause.Stop()
	select {
	case <-pause.C:
	case <-ctx.Done():
	}
}

// awaitEnd waits for the announcing goroutine to return. After ctx has ended, it allows another deregisterTimeout and
// then closes the registry.
func (a *announcement) awaitEnd(ctx context.Context) error {
	select {
	case err := <-a.ended:
		return err
	case <-ctx.Done():
	}
	// Closing makes pending calls to etcd fail.
	closeTimer := time.AfterFunc(deregisterTimeout, func() { _ = a.registry.Close() })
	defer closeTimer.Stop()
	return <-a.ended
}

// isLoopback reports whether only this machine can reach the address.
func isLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return (err == nil && ip.IsLoopback()) || host == "localhost"
}
