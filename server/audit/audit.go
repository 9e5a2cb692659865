// Package audit keeps the audit log, as notes in the store: operators' actions on transactions, and changes of
// accounts. It defines the records' keys, their order and their expiry.
package audit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

const (
	// Keep is how long a record stays, at least, unless there are more than maxRecords.
	Keep       = 30 * 24 * time.Hour
	maxRecords = 10_000
)

// Store has the records.
type Store interface {
	Notes(ctx context.Context, kind string) ([]storage.Note, error)
}

// List returns what people did, the latest first; xid, if not empty, selects one transaction.
func List(ctx context.Context, store Store, xid string) ([]operator.Record, error) {
	notes, err := store.Notes(ctx, storage.NoteAudit)
	if err != nil {
		return nil, err
	}
	records := []operator.Record{}
	for _, n := range slices.Backward(notes) {
		if xid != "" && !strings.Contains(n.Key, " "+xid+"@") {
			continue
		}
		var r operator.Record
		if err := json.Unmarshal([]byte(n.Value), &r); err != nil {
			return nil, fmt.Errorf("read the audit record %q: %w", n.Key, err)
		}
		records = append(records, r)
	}
	return records, nil
}

// key orders the records by their times.
func key(at time.Time, about, tell string) string {
	return fmt.Sprintf("%013d %s@%s", at.UnixMilli(), about, tell)
}

// Note is a record in the store. What tells it apart from others of the same moment about the same
// transaction or account is the second argument.
func Note(r operator.Record, tell string) storage.Note {
	value, err := json.Marshal(r)
	if err != nil { // it has nothing but texts, numbers and a time of this millennium
		panic(fmt.Sprintf("audit: encode a record: %v", err))
	}
	return storage.Note{Kind: storage.NoteAudit, Key: key(r.At, r.XID+r.Account+r.Node, tell), Value: storage.ASCII(string(value))}
}

// Insist writes notes, which may be written again, until that is done, has another reason to fail than that no node takes it now, or ctx
// ends: another node of the cluster may be about to lead.
func Insist(ctx context.Context, every time.Duration, write func(context.Context) error) error {
	for {
		err := write(ctx)
		if !errors.Is(err, storage.ErrUnavailable) && !errors.Is(err, storage.ErrUnknown) {
			return err
		}
		if sleep.For(ctx, every) != nil {
			return err
		}
	}
}

// Writer is a Store that takes single notes: see storage.Movable.
type Writer interface {
	Store
	SwapNote(ctx context.Context, old string, n storage.Note) error
}

// maxOutdated caps the records that one Write removes.
const maxOutdated = 10

// Write adds a record, which may be repeated, and removes some of those that are too old or too many.
func Write(ctx context.Context, store Writer, r operator.Record, tell string) error {
	if err := store.SwapNote(ctx, "", Note(r, tell)); err != nil {
		return err
	}
	outdated, err := Outdated(ctx, store, r.At, maxOutdated)
	for _, n := range outdated {
		if err == nil {
			err = store.SwapNote(ctx, n.Value, storage.Note{Kind: n.Kind, Key: n.Key})
		}
		if errors.Is(err, storage.ErrMoved) { // another server has removed it
			err = nil
		}
	}
	return err
}

// Outdated returns up to limit notes that are too old or too many, the oldest first.
func Outdated(ctx context.Context, store Store, now time.Time, limit int) ([]storage.Note, error) {
	notes, err := store.Notes(ctx, storage.NoteAudit)
	if err != nil {
		return nil, err
	}
	oldest, end := key(now.Add(-Keep), "", ""), 0
	for end < min(limit, len(notes)) && (notes[end].Key < oldest || len(notes)-end >= maxRecords) {
		end++
	}
	return notes[:end], nil
}
