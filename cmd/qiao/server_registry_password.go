package main

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/server/daemon"
)

// passwordCheck is how often a server that its registry does not list looks for a new password.
const passwordCheck = 5 * time.Second

// admitted is a registry that is opened again when it does not list the server any more and the password file has changed.
type admitted struct {
	open func(password string) (daemon.Registry, error)
	now  func() (password string) // nil if it cannot change

	mu       sync.Mutex
	current  daemon.Registry
	password string
	groups   func(context.Context) ([]string, error)
	closed   bool
}

func (a *admitted) registry() daemon.Registry {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.current
}

// Resolve implements naming.Resolver.
func (a *admitted) Resolve(ctx context.Context) ([]string, error) { return a.registry().Resolve(ctx) }

// Close implements daemon.Registry.
func (a *admitted) Close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	return a.current.Close()
}

// ServeGroups implements naming.Grouped for a registry that wants to know the groups.
func (a *admitted) ServeGroups(groups func(context.Context) ([]string, error)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.groups = groups
	if r, wants := a.current.(naming.Grouped); wants {
		r.ServeGroups(groups)
	}
}

// Announce implements naming.Announcer.
func (a *admitted) Announce(ctx context.Context, address string, state func(error)) error {
	for {
		renewed, err := a.announce(ctx, address, state)
		if !renewed || ctx.Err() != nil {
			return err
		}
	}
}

// announce lists the server until ctx ends, or until the registry was opened again.
func (a *admitted) announce(ctx context.Context, address string, state func(error)) (renewed bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var listed atomic.Bool
	var looking sync.WaitGroup
	looking.Go(func() {
		look := time.NewTicker(passwordCheck)
		defer look.Stop()
		for !renewed {
			select {
			case <-look.C:
				renewed = !listed.Load() && a.renew()
			case <-ctx.Done():
				return
			}
		}
		cancel()
	})
	err = a.registry().Announce(ctx, address, func(err error) {
		listed.Store(err == nil)
		state(err)
	})
	cancel()
	looking.Wait()
	return renewed, err
}

// renew opens the registry with another password, if there is one.
func (a *admitted) renew() bool {
	if a.now == nil {
		return false
	}
	password := a.now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if password == a.password || a.closed {
		return false
	}
	next, err := a.open(password)
	if err != nil {
		return false
	}
	_ = a.current.Close() // it lists nobody
	a.current, a.password = next, password
	if r, wants := next.(naming.Grouped); wants && a.groups != nil {
		r.ServeGroups(a.groups)
	}
	return true
}
