package coordinator

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/internal/rowdiff"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/audit"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// SwapNote replaces a note (a key-value record in the store) if its current value is old. See storage.Movable. It
// returns storage.ErrUnfit if the store does not support notes.
func (c *Coordinator) SwapNote(ctx context.Context, old string, n storage.Note) error {
	store, ok := c.cfg.Store.(interface {
		SwapNote(ctx context.Context, old string, n storage.Note) error
	})
	if !ok {
		return fmt.Errorf("%w: it keeps no notes", storage.ErrUnfit)
	}
	return store.SwapNote(ctx, old, n)
}

// auditRecord builds the audit record of an operator's action. d describes the
// transition that the action causes. The record is written as a note in the same
// Batch (one atomic write to the store) as that transition.
func auditRecord(xid string, a *operator.Action, from string, d txn.Deed) storage.Note {
	return audit.Note(operator.Record{
		At: time.UnixMilli(d.At).UTC(), XID: xid, Kind: a.Kind, Branch: a.Branch, Reason: a.Reason, Who: a.Who, From: from,
		Before: d.Before.String(), After: d.After.String(), Differences: Differences(d.State),
	}, strconv.FormatUint(d.Revision, 10))
}

// Differences returns the rows that block a rollback because another writer has changed them, or nil. It considers only
// AT branches, because the error text of other modes comes from the application.
func Differences(s *storage.State) *operator.BranchDifferences {
	for _, p := range txn.Problems(s) {
		b := s.Branch(p.Branch)
		differences := rowdiff.Decode(p.Rows)
		if b != nil && b.Type == protocol.TypeAT && differences != nil {
			return &operator.BranchDifferences{Branch: b.ID, Resource: protocol.HideCredentials(b.ResourceID), Differences: *differences}
		}
	}
	return nil
}

// maxOutdatedRecords limits the number of old audit records that one action deletes.
const maxOutdatedRecords = 100

// outdatedRecords returns deletions (notes without a value) for the audit records that exceed the limits on age or
// number.
func (c *Coordinator) outdatedRecords(ctx context.Context) ([]storage.Note, error) {
	store, ok := c.cfg.Store.(audit.Store)
	if !ok {
		return nil, nil
	}
	outdated, err := audit.Outdated(ctx, store, c.cfg.Clock(), maxOutdatedRecords)
	deletions := make([]storage.Note, len(outdated))
	for i, n := range outdated {
		deletions[i] = storage.Note{Kind: n.Kind, Key: n.Key}
	}
	return deletions, err
}
