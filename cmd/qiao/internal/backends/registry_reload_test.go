package backends

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/daemon"
)

// guarded is a fake registry that lists a server only if the client was opened with the currently valid password.
type guarded struct {
	given string
	valid *atomic.Value
}

func (g *guarded) Announce(ctx context.Context, _ string, state func(error)) error {
	for {
		if g.given == g.valid.Load() {
			state(nil)
		} else {
			state(errors.New("wrong password"))
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return nil
		}
	}
}

func (g *guarded) Resolve(context.Context) ([]string, error) { return []string{g.given}, nil }
func (g *guarded) Close() error                              { return nil }

// After the registry's password has changed, the server is listed again as soon as its password file has the new
// password.
func TestTheRegistryGetsANewPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var valid, file, why atomic.Value
		valid.Store("first")
		file.Store("first")
		open := func(password string) (daemon.Registry, error) { return &guarded{password, &valid}, nil }
		current, err := open("first")
		require.NoError(t, err)
		r := &reloadingRegistry{open: open, readPassword: func() string { return file.Load().(string) }, current: current, password: "first"}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- r.Announce(ctx, "10.0.0.1:8091", func(err error) { why.Store(fmt.Sprint(err)) }) }()
		pass := func() { time.Sleep(time.Minute); synctest.Wait() }

		pass()
		require.Equal(t, "<nil>", why.Load())
		valid.Store("second")
		pass()
		require.Equal(t, "wrong password", why.Load())
		file.Store("second")
		pass()
		require.Equal(t, "<nil>", why.Load())
		all, err := r.Resolve(t.Context())
		require.NoError(t, err)
		require.Equal(t, []string{"second"}, all)

		file.Store("third") // the password file is ignored while the server is listed
		pass()
		require.Equal(t, "<nil>", why.Load())
		cancel()
		require.NoError(t, <-ended)
		require.NoError(t, r.Close())
	})
}
