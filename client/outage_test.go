package client_test

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// idleResource is a resource that gets no phase-two requests.
type idleResource struct {
	rm.Resource
	id string
}

func (r idleResource) ID() string                    { return r.id }
func (idleResource) BranchType() protocol.BranchType { return protocol.TypeAT }

// timedRun runs an empty transaction, and returns its duration on the fake clock.
func timedRun(t *testing.T, c *client.Client) (time.Duration, error) {
	start := time.Now()
	err := c.TM().Run(t.Context(), tm.Options{}, nothing)
	return time.Since(start), err
}

func TestDoNotWaitRegistersResourcesWhenTheCoordinatorReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := reserveTC(t)
		start := time.Now()
		c := open(t, client.Config{DoNotWait: true}, tc)
		require.NoError(t, c.RM().RegisterResource(t.Context(), idleResource{id: "stock"}))
		require.Zero(t, time.Since(start))
		require.False(t, c.Connected())

		tc.start()
		require.Eventually(t, c.Connected, eventTimeout, time.Millisecond)
		require.Equal(t, []string{"stock"}, tc.lastResources())

		require.NoError(t, c.Close(t.Context()))
		require.False(t, c.Connected())
		require.Error(t, c.RM().RegisterResource(t.Context(), idleResource{id: "late"}))
	})
}

func TestDoNotWaitStartsBehindAFirewallThatDropsPackets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := client.Config{Addresses: []string{freeAddress()}, ApplicationID: "shop", DoNotWait: true, Logger: slog.New(slog.DiscardHandler)}
		c, err := client.Open(t.Context(), client.Through(cfg, func(ctx context.Context, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}))
		require.NoError(t, err)
		defer c.Close(t.Context())
		start := time.Now()
		for _, id := range []string{"stock", "orders", "accounts"} {
			require.NoError(t, c.RM().RegisterResource(t.Context(), idleResource{id: id}))
		}
		require.Equal(t, time.Second, time.Since(start))
	})
}

func TestDoNotWaitReportsARefusedResource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := startTC(t)
		tc.on(func(r rpc.Request) (answer, bool) {
			m, ok := r.Message.(*protocol.RegisterRM)
			return answer{message: &protocol.RegisterRMResult{}}, ok && strings.Contains(m.ResourceIDs, "forbidden")
		})
		c := open(t, client.Config{DoNotWait: true}, tc)
		for _, when := range []string{"connecting", "connected"} {
			require.ErrorContains(t, c.RM().RegisterResource(t.Context(), idleResource{id: "forbidden"}), "it refused the resources", when)
			require.NoError(t, c.RM().RegisterResource(t.Context(), idleResource{id: when}))
			require.True(t, c.Connected())
		}
	})
}

func TestFailFastDuringAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := startTC(t)
		c := open(t, client.Config{}, tc, reserveTC(t), reserveTC(t))
		time.Sleep(time.Minute)
		tc.stop()
		took, err := timedRun(t, c)
		require.ErrorIs(t, err, tm.ErrUnavailable)
		require.Equal(t, 5*time.Second, took)

		time.Sleep(time.Minute)
		start := time.Now()
		require.ErrorIs(t, c.RM().CheckLocks(t.Context(), "", protocol.TypeAT, "stock", "stock:1"), rm.ErrUnavailable)
		_, err = timedRun(t, c)
		require.Zero(t, time.Since(start))
		var unavailable *tm.Unavailable
		require.ErrorAs(t, err, &unavailable)
		require.True(t, unavailable.SafeToRetry)
		require.Equal(t, 1, strings.Count(err.Error(), "no coordinator"), err)
		require.Equal(t, 1, strings.Count(err.Error(), "connect to the coordinator: "), err)
		require.ErrorContains(t, err, tc.address)
		require.ErrorContains(t, err, "start `qiao server`")

		tc.start()
		time.Sleep(1250 * time.Millisecond) // the longest reconnect backoff
		_, err = timedRun(t, c)
		require.NoError(t, err)
	})
}

func TestFailFastWaitsForARestartAndForRunningTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := startTC(t)
		c := open(t, client.Config{}, tc)
		tc.stop()
		time.AfterFunc(3*time.Second, tc.start)
		require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			tc.stop()
			time.AfterFunc(10*time.Second, tc.start)
			c.RM().(rm.LockSharer).SharesLocks(ctx)
			require.True(t, c.Connected(), "the question about a feature has no XID, but must wait too")
			tc.stop()
			time.AfterFunc(15*time.Second, tc.start)
			return nil
		}))
	})
}

func TestFailFastWaitsForAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, follower := startTC(t), startTC(t)
		c := open(t, client.Config{}, leader, follower)
		synctest.Wait()
		leader.stop()
		follower.on(func(r rpc.Request) (answer, bool) { // a follower holds requests until it knows a leader
			held := follower.succeed(r)
			time.AfterFunc(10*time.Second, func() { _ = follower.connection().Reply(r, held.message, held.head) })
			follower.on(nil)
			return answer{}, true
		})
		took, err := timedRun(t, c)
		require.NoError(t, err)
		require.GreaterOrEqual(t, took, 10*time.Second)
	})
}

func TestWithoutFailFastATransactionWaitsForItsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := client.Config{Without: client.FailFast, DoNotWait: true}
		took, err := timedRun(t, open(t, cfg, reserveTC(t)))
		require.ErrorContains(t, err, "start `qiao server`")
		require.Equal(t, 30*time.Second, took)
	})
}

func TestDoNotWaitReportsRefusedCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := startTC(t)
		tc.on(func(rpc.Request) (answer, bool) { return answer{message: &protocol.RegisterTMResult{}}, true })
		c := open(t, client.Config{DoNotWait: true}, tc)
		require.ErrorContains(t, c.RM().RegisterResource(t.Context(), idleResource{id: "stock"}), "it refused the application")
	})
}
