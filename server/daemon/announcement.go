package daemon

import (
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

// Registry lists a server and knows the others that are listed.
type Registry interface {
	naming.Announcer
	naming.Resolver
	Close() error
}

// announcement keeps a server listed.
type announcement struct {
	registry Registry
	logger   *slog.Logger
	address  string
	sole     bool // no other server uses this one's store
	cancel   context.CancelFunc
	states   chan error // what the registry says, the newest only
	listed   bool       // the newest; to be read when ended has been
	ended    chan error
}

// announce begins to list the server at address. sole: no other server uses its
// store.
func announce(ctx context.Context, r Registry, address string, sole bool, logger *slog.Logger) *announcement {
	a := &announcement{registry: r, logger: logger, address: address, sole: sole, states: make(chan error, 1), ended: make(chan error, 1)}
	if onThisMachine(address) {
		logger.Warn("the registry lists this server under an address that only this machine can reach; name another with --advertise", "address", address)
	}
	ctx, a.cancel = context.WithCancel(context.WithoutCancel(ctx))
	go func() { a.ended <- r.Announce(ctx, address, func(err error) { a.note(ctx, err) }) }() // withdraw waits for it
	return a
}

// note logs how the listing stands and tells awaitListed.
func (a *announcement) note(ctx context.Context, err error) {
	if err == nil {
		a.logger.Info("listed in the registry", "address", a.address)
		a.warnOfOthers(ctx)
	} else {
		a.logger.Warn("not listed in the registry; trying again", "address", a.address, "error", err)
	}
	a.listed = err == nil
	select {
	case <-a.states:
	default:
	}
	a.states <- err
}

// warnOfOthers: a server with a store of its own cannot go on with what another
// began.
func (a *announcement) warnOfOthers(ctx context.Context) {
	all, err := a.registry.Resolve(ctx)
	others := slices.DeleteFunc(all, func(address string) bool { return address == a.address })
	if err == nil && len(others) > 0 && a.sole {
		a.logger.Warn("the cluster lists other coordinators, too; each finishes only the transactions that it began, "+
			"unless all keep them in one database (store.mode db)", "others", others)
	}
}

// throttledRead returns read for who asks often: it reads again when it has been idle for twenty times as long as the last time
// took, as a walk through all keys of a Redis may take long.
func throttledRead(read func(context.Context) ([]string, error)) func(context.Context) ([]string, error) {
	var mu sync.Mutex
	var last []string
	var next time.Time
	return func(ctx context.Context) ([]string, error) {
		mu.Lock()
		defer mu.Unlock()
		begun := time.Now()
		if begun.Before(next) {
			return last, nil
		}
		names, err := read(ctx)
		if err == nil {
			last, next = names, time.Now().Add(20*time.Since(begun))
		}
		return names, err
	}
}

// awaitListed returns when the server is listed, or after wait why it is not.
func (a *announcement) awaitListed(ctx context.Context, wait time.Duration) error {
	timeout := time.NewTimer(wait)
	defer timeout.Stop()
	var why error
	for {
		select {
		case why = <-a.states:
			if why == nil {
				return nil
			}
		case <-ctx.Done():
			return nil // it is to stop, which is no failure
		case <-timeout.C:
			if why == nil {
				why = errors.New("the registry has not answered")
			}
			return fmt.Errorf("not listed in the registry within %v: %w; correct that, or omit registry.wait to start without being listed", wait, why)
		}
	}
}

// deregisterTimeout is how long a server that must stop at once tries to leave the list.
const deregisterTimeout = time.Second

// withdraw takes the server off the list and then waits for as long as clients need
// to notice, but not longer than ctx.
func (a *announcement) withdraw(ctx context.Context, leaveWait time.Duration) {
	a.cancel()
	err := a.awaitEnd(ctx)
	if closeErr := a.registry.Close(); err == nil {
		err = closeErr
	}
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

func (a *announcement) awaitEnd(ctx context.Context) error {
	select {
	case err := <-a.ended:
		return err
	case <-ctx.Done():
	}
	impatient := time.AfterFunc(deregisterTimeout, func() { _ = a.registry.Close() }) // what waits for etcd then fails
	defer impatient.Stop()
	return <-a.ended
}

// onThisMachine reports whether only this machine can reach the address.
func onThisMachine(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback() || host == "localhost"
}
