package client_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/gateway"
	"github.com/qiao-tx/qiao/server/peers"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
	"github.com/qiao-tx/qiao/tm"
)

// action is a TCC resource that records the branches that it has confirmed.
type action struct {
	resource
	confirmed chan int64
}

func (*action) BranchType() protocol.BranchType { return protocol.TypeTCC }

func (a *action) Commit(_ context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	a.confirmed <- b.ID
	return protocol.BranchPhaseTwoCommitted, nil
}

// commitsOneBranch registers a branch in a transaction, commits, and checks that exactly that branch is confirmed. It
// calls registered between the registration and the commit.
func commitsOneBranch(t *testing.T, cfg client.Config, registered func()) {
	t.Helper()
	cfg.ApplicationID, cfg.Logger = "order-service", slog.New(slog.DiscardHandler)
	c, err := client.Open(t.Context(), cfg)
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close(t.Context())) }()
	a := &action{resource{id: "freeze"}, make(chan int64, 8)}
	require.NoError(t, c.RM().RegisterResource(t.Context(), a))
	var id int64
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
		id, err = c.RM().RegisterBranch(ctx, rm.Registration{
			XID: xid.FromContext(ctx), Type: protocol.TypeTCC, ResourceID: a.id, RequestKey: "k",
		})
		registered()
		return err
	}))
	require.Len(t, a.confirmed, 1)
	require.Equal(t, id, <-a.confirmed)
}

func nothingMore() {}

func TestARegistrationWhoseConnectionBreaksIsAskedForAgain(t *testing.T) {
	r := relay.New(t)
	r.LeadTo(servertest.Start(t))
	r.Set(relay.Trap{Message: protocol.TypeBranchRegisterResult, Nth: 1, Fate: relay.Lost})
	commitsOneBranch(t, client.Config{Addresses: []string{r.Address()}}, nothingMore)
}

// The client retries a registration if no response comes although the connection stays open.
func TestARegistrationThatIsNotAnsweredIsAskedForAgain(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	address := servertest.Start(t)
	var held atomic.Bool
	over := make(chan struct{})
	var addresses []string
	for range 2 {
		r := relay.New(t)
		r.LeadTo(address)
		r.Set(relay.Trap{Message: protocol.TypeBranchRegisterResult, Nth: 1, Fate: relay.Held, Act: func() {
			if held.CompareAndSwap(false, true) {
				<-over
			}
		}})
		addresses = append(addresses, r.Address())
	}
	release := sync.OnceFunc(func() { close(over) })
	t.Cleanup(release) // this runs before the relays are closed, because closing a relay waits for its trap
	commitsOneBranch(t, client.Config{Addresses: addresses, RMTimeout: eventTimeout / 5}, release)
	require.True(t, held.Load())
}

// A response to the first attempt is accepted even if it arrives after the retry. In this test, the retry gets no
// response.
func TestALateAnswerCounts(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	r := relay.New(t)
	r.LeadTo(servertest.Start(t))
	askedAgain := make(chan struct{})
	over := make(chan struct{})
	release := sync.OnceFunc(func() { close(over) })
	t.Cleanup(release)
	r.Set(relay.Trap{Message: protocol.TypeBranchRegister, Nth: 2, Fate: relay.Delivered, Act: func() { close(askedAgain) }})
	for _, awaited := range []chan struct{}{askedAgain, over} {
		r.Set(relay.Trap{Message: protocol.TypeBranchRegisterResult, Nth: 1, Fate: relay.Held, Act: func() {
			select {
			case <-awaited:
			case <-over:
			}
		}})
	}
	commitsOneBranch(t, client.Config{Addresses: []string{r.Address()}, RMTimeout: eventTimeout / 5}, release)
}

// lostAckStore is a store that writes the first branch, but reports an error for that write.
type lostAckStore struct {
	storage.Store
	failed atomic.Bool
}

func (s *lostAckStore) Submit(b *storage.Batch, done func(error)) error {
	return s.Store.Submit(b, func(err error) {
		wroteBranch := err == nil && len(b.Add) > 0
		if wroteBranch && s.failed.CompareAndSwap(false, true) {
			err = errors.New("the answer of the database was lost")
		}
		done(err)
	})
}

func TestARegistrationThatTheStoreDoesNotConfirmIsAskedForAgain(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	registry := peers.New(log)
	store := memory.New()
	unsure := &lostAckStore{Store: store}
	tc, err := coordinator.New(t.Context(), coordinator.Config{
		Store: unsure, IDKey: new([16]byte), Dispatcher: registry, Address: listener.Addr().String(), Logger: log,
	})
	require.NoError(t, err)
	require.NoError(t, tc.Start(t.Context()))
	port := gateway.New(gateway.Config{
		Coordinator: tc, Peers: registry, StoreStats: store.Stats, Health: func() error { return nil },
		Logger: log, MaxConnections: 8, MaxRequests: 64, FirstBytesTimeout: eventTimeout,
	})
	served := make(chan error, 1)
	go func() { served <- port.Serve(listener) }()
	defer func() {
		port.Stop()
		assert.NoError(t, port.Close(t.Context()))
		assert.NoError(t, <-served)
		tc.Close()
		assert.NoError(t, store.Close())
	}()
	commitsOneBranch(t, client.Config{Addresses: []string{listener.Addr().String()}}, nothingMore)
	require.True(t, unsure.failed.Load())
}
