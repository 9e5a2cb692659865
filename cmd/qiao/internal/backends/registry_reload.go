package backends

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/server/daemon"
)

// passwordPollInterval is how often a server that its registry does not list looks for a new password.
const passwordPollInterval = 5 * time.Second

// reloadingRegistry is a registry that is opened again when it does not list the server any more and the password file has changed.
type reloadingRegistry struct {
	open         func(password string) (daemon.Registry, error)
	readPassword func() (password string) // nil if it cannot change

	mu       sync.Mutex
	current  daemon.Registry
	password string
	groups   func(context.Context) ([]string, error)
	closed   bool
}

func (r *reloadingRegistry) registry() daemon.Registry {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.current
}

// Resolve implements naming.Resolver.
func (r *reloadingRegistry) Resolve(ctx context.Context) ([]string, error) {
	return r.registry().Resolve(ctx)
}

// Close implements daemon.Registry.
func (r *reloadingRegistry) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	return r.current.Close()
}

// ServeGroups implements naming.Grouped for a registry that wants to know the groups.
func (r *reloadingRegistry) ServeGroups(groups func(context.Context) ([]string, error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.groups = groups
	if grouped, wants := r.current.(naming.Grouped); wants {
		grouped.ServeGroups(groups)
	}
}

// Announce implements naming.Announcer.
func (r *reloadingRegistry) Announce(ctx context.Context, address string, state func(error)) error {
	for {
		reopened, err := r.announce(ctx, address, state)
		if !reopened || ctx.Err() != nil {
			return err
		}
	}
}

// announce lists the server until ctx ends, or until the registry was opened again.
func (r *reloadingRegistry) announce(ctx context.Context, address string, state func(error)) (reopened bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var listed atomic.Bool
	var polling sync.WaitGroup
	polling.Go(func() {
		look := time.NewTicker(passwordPollInterval)
		defer look.Stop()
		for !reopened {
			select {
			case <-look.C:
				reopened = !listed.Load() && r.reopen()
			case <-ctx.Done():
				return
			}
		}
		cancel()
	})
	err = r.registry().Announce(ctx, address, func(err error) {
		listed.Store(err == nil)
		state(err)
	})
	cancel()
	polling.Wait()
	return reopened, err
}

// reopen opens the registry with another password, if there is one.
func (r *reloadingRegistry) reopen() bool {
	if r.readPassword == nil {
		return false
	}
	password := r.readPassword()
	r.mu.Lock()
	defer r.mu.Unlock()
	if password == r.password || r.closed {
		return false
	}
	next, err := r.open(password)
	if err != nil {
		return false
	}
	_ = r.current.Close() // it lists nobody
	r.current, r.password = next, password
	if grouped, wants := next.(naming.Grouped); wants && r.groups != nil {
		grouped.ServeGroups(r.groups)
	}
	return true
}
