package elected

import (
	"context"
	"encoding/base64"
	"fmt"

	"github.com/qiao-tx/qiao/internal/election"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/storage"
)

// At a planned change, a term leaves its coordinator's memory in a note, and only then releases the record. The note's
// key names the term, so only the direct successor uses it, and only once.

const (
	bequestKind = "bequest"
	// maxBequestBytes keeps the encoded note below the smallest packet that the SQL store accepts.
	maxBequestBytes = 700 << 10
)

func bequestKey(t election.Term) string { return fmt.Sprintf("%d-%d", t.Epoch, t.Token) }

// Retire implements lead.Retirer. If the node is leaving, it stores the memory of c for the next term.
func (t *Term) Retire(ctx context.Context, c *coordinator.Coordinator) {
	defer close(t.retired)
	t.e.mu.Lock()
	leaving := t.over && t.e.term == t
	t.e.mu.Unlock()
	if !leaving || c == nil {
		return
	}
	note := storage.Note{Kind: bequestKind, Key: bequestKey(t.id), Value: base64.StdEncoding.EncodeToString(c.Bequest(maxBequestBytes))}
	if err := t.PutNote(ctx, note); err != nil {
		t.e.logger.Warn("could not hand the reads over, so the overwrites of the open transactions will fail", "error", err)
	}
}

// Inherited returns the memory that the predecessor has left, or nil.
func (t *Term) Inherited(ctx context.Context) ([]byte, error) {
	notes, err := t.Notes(ctx, bequestKind)
	if err != nil {
		return nil, fmt.Errorf("read the memory of the last active node: %w", err)
	}
	for _, n := range notes {
		if n.Key == bequestKey(t.predecessor) {
			memory, _ := base64.StdEncoding.DecodeString(n.Value) // The coordinator reports damage.
			return memory, nil
		}
	}
	return nil, nil
}

// DiscardBequests deletes the notes of earlier terms. Call it once the coordinator has started. After an error, the next
// term deletes them.
func (t *Term) DiscardBequests(ctx context.Context) {
	notes, _ := t.Notes(ctx, bequestKind)
	for _, n := range notes {
		if t.Check() == nil { // Otherwise the note may be a later term's.
			_ = t.PutNote(ctx, storage.Note{Kind: n.Kind, Key: n.Key})
		}
	}
}
