package saga_test

import (
	"context"
	"fmt"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// A step in code may have done part of its work before it failed to reach a service, or in a call that a crash
// interrupted. In both cases the step must be undone.
func TestStepsInDoubtAreUndone(t *testing.T) {
	for name, c := range map[string]struct {
		err             error
		crashes, undone bool
	}{
		"it says that it has done nothing":     {err: saga.NotDone(errRefused)},
		"it says that nothing was sent":        {err: &saga.Exception{Class: "X", NotSent: true}},
		"it did not reach a service":           {err: fmt.Errorf("dial: %w", syscall.ECONNREFUSED), undone: true},
		"it repeats a call that a crash ended": {err: saga.NotDone(errRefused), crashes: true, undone: true},
	} {
		t.Run(name, func(t *testing.T) {
			store := sagalog.NewMemory()
			began := make(chan struct{})
			undone := false
			crashes := c.crashes
			pay := func() *saga.Flow[string, string] {
				return saga.Code("pay", "1", func(c2 *saga.Context, _ string) (string, error) {
					return saga.Step(c2, "charge", func(ctx context.Context) (string, error) {
						if crashes {
							crashes = false
							close(began)
							<-ctx.Done()
							return "", ctx.Err()
						}
						return "", c.err
					}, func(context.Context, string) error {
						undone = true
						return nil
					})
				})
			}
			first, err := saga.Open(t.Context(), saga.Config{Store: store})
			require.NoError(t, err)
			flow := pay()
			require.NoError(t, first.Register(t.Context(), flow))
			started, err := flow.Start(t.Context(), first, "", saga.StartOptions{})
			require.NoError(t, err)
			if c.crashes {
				<-began
				stopped, cancel := context.WithCancel(t.Context())
				cancel()
				require.Error(t, first.Close(stopped))
			} else {
				defer func() { require.NoError(t, first.Close(context.Background())) }()
			}
			e := first
			if c.crashes {
				e = openEngine(t, saga.Config{Store: store})
				require.NoError(t, e.Register(t.Context(), pay()))
				_, err = e.Recover(t.Context())
				require.NoError(t, err)
			}
			s, err := e.Wait(t.Context(), started.ID)
			require.NoError(t, err)
			require.False(t, s.Running)
			require.Equal(t, c.undone, undone)
		})
	}
}
