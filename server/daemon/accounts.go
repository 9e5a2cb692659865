package daemon

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/server/accounts"
	"github.com/qiao-tx/qiao/server/audit"
	"github.com/qiao-tx/qiao/server/lead"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/replica"
)

// openAccounts creates the service that manages operators' accounts, and sets s.notes to the store that holds them. It
// returns nil if the store cannot hold accounts.
func (s *coordinatorServer) openAccounts() *accounts.Accounts {
	cfg := accounts.Config{
		Logger: s.logger, Idle: s.cfg.Accounts.SessionIdle, Longest: s.cfg.Accounts.SessionLongest,
		FirstToken: s.cfg.FirstToken(), Recover: s.cfg.Accounts.Recover, SignOn: s.cfg.SignOn.Issuer != "",
	}
	// In a Raft cluster, s.decider is the router that forwards requests to the
	// leader. A follower's reads may lag.
	if router, routed := s.decider.(*lead.Router); routed && s.node != nil {
		s.notes = clusterNotes{router, s.node}
		cfg.Lags = true
	} else if store, ok := s.store.(accounts.Store); ok {
		s.notes = store
	} else {
		return nil
	}
	cfg.Store = s.notes
	return accounts.New(cfg)
}

// onCredentialsChanged is called after the credentials file has changed. It closes the connections whose credentials are no
// longer valid, and writes the changes to the audit record.
func (s *coordinatorServer) onCredentialsChanged(ctx context.Context, changes string) {
	s.gateway.CheckPrograms()
	if s.notes == nil {
		return
	}
	now := time.Now().UTC().Truncate(time.Millisecond)
	r := operator.Record{At: now, Kind: operator.ChangeCredentials, Reason: changes, From: s.address}
	if err := retryNoteWrite(ctx, func() error { return audit.Write(ctx, s.notes, r, s.address) }); err != nil {
		s.logger.Warn("the changed credentials are not in the audit record", "changes", changes, "error", err)
	}
}

// beginAccounts waits until the server is ready. Then, if the store has no account yet, it writes the token file that
// an operator needs to create the first account.
func (s *coordinatorServer) beginAccounts(ctx context.Context) {
	if s.accounts == nil {
		return
	}
	for s.ready() != nil {
		if sleep.For(ctx, catchUpEvery) != nil {
			return
		}
	}
	if err := s.accounts.Begin(ctx); err != nil {
		s.logger.Warn("people cannot get a first account yet", "error", err)
	}
}

// clusterNotes gives any node of a Raft cluster access to the notes, the small durable records (such as accounts) that
// the store keeps beside the transactions. Reads use this node's replica and may lag. Writes are forwarded to the
// leader.
type clusterNotes struct {
	router       *lead.Router
	localReplica *replica.Store
}

func (c clusterNotes) Notes(ctx context.Context, kind string) ([]storage.Note, error) {
	return c.localReplica.Notes(ctx, kind)
}

// replicationTimeout is how long SwapNote waits for a note that the leader has written to reach this node. Replication
// can be slow, for example while this node's disk is busy.
const replicationTimeout = 5 * time.Second

// SwapNote asks the leader to replace the value old with the note n. It then waits, for up to replicationTimeout, until
// this node's replica has the new value or a later one, so that the caller can read its own write.
func (c clusterNotes) SwapNote(ctx context.Context, old string, n storage.Note) error {
	if err := c.router.SwapNote(ctx, old, n); err != nil {
		return err
	}
	if old == n.Value {
		return nil
	}
	deadline := time.Now().Add(replicationTimeout)
	for c.localReplica.Note(n.Kind, n.Key) == old && time.Now().Before(deadline) {
		if sleep.For(ctx, 5*time.Millisecond) != nil {
			return nil // The write succeeded; only the wait was canceled.
		}
	}
	return nil
}

// PutNote implements gateway.GroupStore.
func (c clusterNotes) PutNote(ctx context.Context, n storage.Note) error {
	return retryNoteWrite(ctx, func() error {
		// Overwrite the note, by a compare-and-swap against the value in this node's
		// replica. ErrMoved then means that the replica is behind, which is worth a
		// retry.
		err := c.SwapNote(ctx, c.localReplica.Note(n.Kind, n.Key), n)
		if errors.Is(err, storage.ErrMoved) {
			err = fmt.Errorf("%w: this node has not caught up with the leader yet", storage.ErrUnavailable)
		}
		return err
	})
}
