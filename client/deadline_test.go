package client

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestARequestContextEndsLikeTheStandardOne(t *testing.T) {
	errGone := errors.New("the caller is gone")
	for name, c := range map[string]struct {
		callerLasts time.Duration
		cancels     bool
	}{
		"by its time-out":       {callerLasts: time.Hour},
		"by an earlier caller":  {callerLasts: time.Second},
		"by a cancelled caller": {callerLasts: time.Hour, cancels: true},
	} {
		for _, watched := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					type key struct{}
					timed, stop := context.WithTimeout(context.WithValue(t.Context(), key{}, 7), c.callerLasts)
					defer stop()
					caller, cancel := context.WithCancelCause(timed)
					defer cancel(nil)
					want, stop := context.WithTimeoutCause(caller, time.Minute, errRequestTimeout)
					defer stop()
					got := withRequestTimeout(caller, time.Minute)
					defer got.release()
					if watched {
						got.Done()
					}
					require.NoError(t, got.Err())
					require.Equal(t, min(c.callerLasts, time.Minute), got.timeLeft())

					if c.cancels {
						cancel(errGone)
					}
					<-want.Done()
					synctest.Wait()
					require.Equal(t, context.Cause(want), context.Cause(got))
					require.Equal(t, want.Err(), got.Err())
					require.Equal(t, 7, got.Value(key{}))
					<-got.Done()
				})
			})
		}
	}
}
