package backends

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/server/daemon"
)

// passwordPollInterval is how often the password file is checked for changes while the server is not listed in the
// registry.
const passwordPollInterval = 5 * time.Second

// reloadingRegistry wraps the client of a service registry, such as Nacos, in which
// the server lists its address for clients to find. It lets the registry's password
// be rotated without a restart. If the server is not listed in the registry and the
// password file has changed, it replaces the client with a new client that uses the
// new password.
type reloadingRegistry struct {
	open         func(password string) (daemon.Registry, error)
	readPassword func() (password string) // nil if the password cannot change

	mu       sync.Mutex
	current  daemon.Registry
	password string
	groups   func(context.Context) ([]string, error)
	closed   bool
}

func (r *reloadingRegistry) currentClient() daemon.Registry {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.current
}

// Resolve implements naming.Resolver.
func (r *reloadingRegistry) Resolve(ctx context.Context) ([]string, error) {
	return r.currentClient().Resolve(ctx)
}

// Close implements daemon.Registry.
func (r *reloadingRegistry) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	return r.current.Close()
}

// ServeGroups implements naming.Grouped. It forwards the call if the current client implements that interface, and
// remembers groups for later clients.
func (r *reloadingRegistry) ServeGroups(groups func(context.Context) ([]string, error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.groups = groups
	if grouped, ok := r.current.(naming.Grouped); ok {
		grouped.ServeGroups(groups)
	}
}

// Announce implements naming.Announcer. It keeps the server listed until ctx ends,
// and starts again whenever the client has been replaced. It calls state with nil
// when the server is listed, and with an error when it is not.
func (r *reloadingRegistry) Announce(ctx context.Context, address string, state func(error)) error {
	for {
		reopened, err := r.announceUntilReopened(ctx, address, state)
		if !reopened || ctx.Err() != nil {
			return err
		}
	}
}

// announceUntilReopened keeps the server listed through the current client, until ctx ends or the client is replaced.
func (r *reloadingRegistry) announceUntilReopened(ctx context.Context, address string, state func(error)) (reopened bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var listed atomic.Bool
	var polling sync.WaitGroup
	polling.Go(func() {
		ticker := time.NewTicker(passwordPollInterval)
		defer ticker.Stop()
		for !reopened {
			select {
			case <-ticker.C:
				reopened = !listed.Load() && r.reopenIfPasswordChanged()
			case <-ctx.Done():
				return
			}
		}
		cancel()
	})
	err = r.currentClient().Announce(ctx, address, func(err error) {
		listed.Store(err == nil)
		state(err)
	})
	cancel()
	polling.Wait()
	return reopened, err
}

// reopenIfPasswordChanged replaces the client if the password has changed, and reports whether it did so.
func (r *reloadingRegistry) reopenIfPasswordChanged() bool {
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
	_ = r.current.Close() // the old client has no listing to lose
	r.current = next
	r.password = password
	if grouped, ok := next.(naming.Grouped); ok && r.groups != nil {
		grouped.ServeGroups(r.groups)
	}
	return true
}
