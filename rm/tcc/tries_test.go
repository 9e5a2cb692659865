package tcc_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
)

var errSoldOut = errors.New("sold out")

func noStep(context.Context, int) error { return nil }

// slowRegistry creates a branch immediately, but delays its reply to the registration by a second.
type slowRegistry struct{ registry }

func (r *slowRegistry) RegisterBranch(ctx context.Context, reg rm.Registration) (int64, error) {
	id, err := r.registry.RegisterBranch(ctx, reg)
	<-time.After(time.Second)
	return id, err
}

// Another process began the transaction, and commits it before the try has learned its branch ID. The confirm must wait
// for the try.
func TestAConfirmWaitsForItsTry(t *testing.T) {
	for result, want := range map[error]string{nil: "confirm", errSoldOut: "cancel"} {
		synctest.Test(t, func(t *testing.T) {
			reg := &slowRegistry{}
			start := time.Now()
			var called []string
			h, err := tcc.Register(t.Context(), reg, tcc.Action[int]{
				Name:    "reserve",
				Try:     func(context.Context, int) error { <-time.After(time.Second); return result },
				Confirm: func(context.Context, int) error { called = append(called, "confirm"); return nil },
				Cancel:  func(context.Context, int) error { called = append(called, "cancel"); return nil },
			})
			require.NoError(t, err)
			go func() { assert.ErrorIs(t, h.Try(xid.NewContext(t.Context(), theXID), 1), result) }()
			synctest.Wait()
			request := reg.branch(0)
			for range 2 {
				status, err := reg.resource.Commit(t.Context(), request)
				require.NoError(t, err)
				assert.Equal(t, protocol.BranchPhaseTwoCommitted, status)
			}
			assert.Equal(t, []string{want, want}, called, "also when the request is repeated")
			assert.Equal(t, 2*time.Second, time.Since(start))
		})
	}
}

func TestTheContextOfATryLastsUntilPhaseTwo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := &registry{}
		var contexts []context.Context
		h, err := tcc.Register(t.Context(), reg, tcc.Action[int]{
			Name: "reserve", Confirm: noStep, Cancel: noStep,
			Try: func(ctx context.Context, n int) error {
				contexts = append(contexts, ctx)
				if n < 0 {
					return errSoldOut
				}
				return nil
			},
		})
		require.NoError(t, err)
		for i, end := range []func(context.Context, rm.Branch) (protocol.BranchStatus, error){
			reg.resource.Commit, reg.resource.Rollback,
			func(context.Context, rm.Branch) (protocol.BranchStatus, error) { // phase two goes to another process
				<-time.After(2 * time.Hour)
				return 0, nil
			},
		} {
			require.NoError(t, h.Try(xid.NewContext(t.Context(), theXID), 1))
			require.NoError(t, contexts[i].Err())
			_, err := end(t.Context(), reg.branch(i))
			require.NoError(t, err)
			require.Error(t, contexts[i].Err())
		}
		require.Error(t, h.Try(xid.NewContext(t.Context(), theXID), -1))
		require.Error(t, contexts[3].Err())
	})
}

func TestWithATryTimeoutTheContextEndsWithTheTry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slot := make(chan struct{}, 1)
		start := time.Now()
		h, err := tcc.Register(t.Context(), &registry{}, tcc.Action[int]{
			Name: "reserve", Confirm: noStep, Cancel: noStep, TryTimeout: time.Hour,
			Try: func(ctx context.Context, _ int) error {
				slot <- struct{}{}
				context.AfterFunc(ctx, func() { <-slot })
				return nil
			},
		})
		require.NoError(t, err)
		for range 2 {
			require.NoError(t, h.Try(xid.NewContext(t.Context(), theXID), 1))
		}
		require.Zero(t, time.Since(start))
	})
}
