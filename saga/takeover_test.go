package saga_test

import (
	"context"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// pausingStore calls pause before it writes the first batch that matches.
type pausingStore struct {
	*sagalog.SQL
	matches func(*machine.Batch) bool
	pause   func()
	once    sync.Once
}

func (s *pausingStore) Write(ctx context.Context, b *machine.Batch) error {
	if s.matches(b) {
		s.once.Do(s.pause)
	}
	return s.SQL.Write(ctx, b)
}

// overdueOrder is a saga that reserves and then ships, on nodes that share a log. On the node "owner", ship hangs beyond the
// saga's timeout, and fails when shipFails is closed. There, release hangs until releaseReturns is closed.
type overdueOrder struct {
	shipFails, releaseReturns chan struct{}

	mu    sync.Mutex
	calls []string
}

const overdueTimeout = time.Minute

func (o *overdueOrder) call(node, name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.calls = append(o.calls, node+": "+name)
}

func (o *overdueOrder) recorded() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.calls
}

// open starts a node. If nested is true, the returned flow waits for 40 s and then runs the order as a nested saga.
func (o *overdueOrder) open(t *testing.T, node string, store sagalog.Store, nested bool) (*saga.Engine, *saga.Flow[int, int]) {
	order := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
		reserve := func(context.Context) (int, error) { o.call(node, "reserve"); return 0, nil }
		release := func(context.Context, int) error {
			o.call(node, "release")
			if node == "owner" {
				<-o.releaseReturns
			}
			return nil
		}
		if _, err := saga.Step(c, "reserve", reserve, release); err != nil {
			return 0, err
		}
		return saga.Step(c, "ship", func(context.Context) (int, error) {
			o.call(node, "ship")
			<-o.shipFails
			return 0, saga.NotDone(errDown)
		}, nil)
	})
	outer := saga.Code("outer", "1", func(c *saga.Context, _ int) (int, error) {
		c.Sleep(40 * time.Second)
		return order.Call(c, 0)
	})
	e, err := saga.Open(t.Context(), saga.Config{Store: store, Timeout: overdueTimeout, Logger: quiet()})
	require.NoError(t, err)
	t.Cleanup(func() { stop(t, e) })
	require.NoError(t, e.Register(t.Context(), order, outer))
	mustRecover(t, e, 0)
	if nested {
		return e, outer
	}
	return e, order
}

func requireUndone(t *testing.T, e *saga.Engine, id string) {
	t.Helper()
	s, err := e.Get(t.Context(), id)
	require.NoError(t, err)
	require.False(t, s.Running)
	hadNothingToUndo := s.Status == machine.Failed && s.Compensation == "" // Its nested saga has undone itself.
	require.True(t, s.Compensation == machine.Succeeded || hadNothingToUndo, "status %s, compensation %s", s.Status, s.Compensation)
}

// After a saga's timeout, another node may take it while the owner still runs. The owner here writes between that node's
// read and its first write.
func TestATakeoverKeepsTheLastWritesOfTheOwner(t *testing.T) {
	for name, c := range map[string]struct{ nested, ownerEnds bool }{
		"the owner begins the undo":                {},
		"the owner ends the undo":                  {ownerEnds: true},
		"the owner begins to undo a nested saga":   {nested: true},
		"the owner ends the undo of a nested saga": {nested: true, ownerEnds: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				path := filepath.Join(t.TempDir(), "saga.db")
				o := &overdueOrder{shipFails: make(chan struct{}), releaseReturns: make(chan struct{})}
				want := []string{"owner: reserve", "owner: ship", "owner: release"}
				if c.ownerEnds {
					close(o.releaseReturns)
				} else {
					defer close(o.releaseReturns)
					want = append(want, "taker: release")
				}
				owner, flow := o.open(t, "owner", openSQLite(t, path, "owner"), c.nested)
				taker, _ := o.open(t, "taker", &pausingStore{
					SQL:     openSQLite(t, path, "taker"),
					matches: func(b *machine.Batch) bool { return b.Restart != nil && (b.Restart.ParentID != "") == c.nested },
					pause:   func() { close(o.shipFails); time.Sleep(time.Second) },
				}, c.nested)
				started, err := flow.Start(t.Context(), owner, 0, saga.StartOptions{})
				require.NoError(t, err)
				time.Sleep(2 * overdueTimeout)

				_, err = taker.Forward(t.Context(), started.ID, nil)
				require.Error(t, err)
				time.Sleep(nextSearch)
				assert.Equal(t, want, o.recorded())
				requireUndone(t, taker, started.ID)
			})
		})
	}
}

func TestAnOwnerStartsNoNestedSagaAfterATakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "saga.db")
		o := &overdueOrder{shipFails: make(chan struct{}), releaseReturns: make(chan struct{})}
		close(o.shipFails)
		close(o.releaseReturns)
		taken := make(chan struct{})
		owner, flow := o.open(t, "owner", &pausingStore{
			SQL:     openSQLite(t, path, "owner"),
			matches: func(b *machine.Batch) bool { return b.Insert != nil && b.Insert.ParentID != "" },
			pause:   func() { <-taken },
		}, true)
		taker, _ := o.open(t, "taker", openSQLite(t, path, "taker"), true)
		started, err := flow.Start(t.Context(), owner, 0, saga.StartOptions{})
		require.NoError(t, err)
		time.Sleep(2 * overdueTimeout)

		_, err = taker.Compensate(t.Context(), started.ID, nil)
		require.NoError(t, err)
		close(taken)
		time.Sleep(nextSearch)
		nested, err := openSQLite(t, path, "reader").Children(t.Context(), nestedCall(t, taker, started.ID))
		require.NoError(t, err)
		assert.Empty(t, nested, "nothing would undo it")
		requireUndone(t, taker, started.ID)
	})
}

// nestedCall returns the ParentID of the saga that the saga id has called.
func nestedCall(t *testing.T, e *saga.Engine, id string) string {
	s, err := e.Get(t.Context(), id)
	require.NoError(t, err)
	i := slices.IndexFunc(s.States, func(r *machine.Row) bool { return r.Name == "order@1" && !r.IsCompensation() })
	require.GreaterOrEqual(t, i, 0)
	return id + ":" + s.States[i].ID
}
