// Package audit maintains the audit log, which records operators' actions on transactions and changes to accounts and
// to the cluster.
//
// Each record is a note (a small key-value entry, see [storage.Note]) in the coordinator's store. This package defines
// the records' keys, order and expiry. Use [List] to read the log and [Write] to add a record. [Note] encodes a record
// for callers that store it themselves, such as the coordinator, which writes it atomically with the action.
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
	// Keep is the minimum time for which a record is retained, unless the log exceeds maxRecords.
	Keep       = 30 * 24 * time.Hour
	maxRecords = 10_000
)

// Store provides read access to the notes that hold the records. Notes must return them sorted by key.
type Store interface {
	Notes(ctx context.Context, kind string) ([]storage.Note, error)
}

// List returns the audit records, newest first. If xid is not empty, it returns only the records of that transaction.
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

// noteKey returns the key of a record's note, such as "1767225600000
// 10.0.0.1:8091:42@1". It starts with a zero-padded timestamp, so that keys sort by
// time. subject is the transaction, account or node that the record concerns.
func noteKey(at time.Time, subject, discriminator string) string {
	return fmt.Sprintf("%013d %s@%s", at.UnixMilli(), subject, discriminator)
}

// Note encodes a record as a note for the store. discriminator becomes part of the key. It must distinguish the record
// from other records with the same timestamp and the same transaction, account or node.
func Note(r operator.Record, discriminator string) storage.Note {
	value, err := json.Marshal(r)
	if err != nil { // cannot happen: r holds only strings, numbers and a valid time
		panic(fmt.Sprintf("audit: encode a record: %v", err))
	}
	subject := r.XID + r.Account + r.Node
	return storage.Note{Kind: storage.NoteAudit, Key: noteKey(r.At, subject, discriminator), Value: storage.ASCII(string(value))}
}

// Insist calls write until it succeeds, and waits for interval between attempts. It retries only if the store is
// unavailable or the outcome is unknown, because the cluster may be about to elect a new leader. It returns any other
// error immediately, and the last error when ctx is done. write must be idempotent.
func Insist(ctx context.Context, interval time.Duration, write func(context.Context) error) error {
	for {
		err := write(ctx)
		if !errors.Is(err, storage.ErrUnavailable) && !errors.Is(err, storage.ErrUnknown) {
			return err
		}
		if sleep.For(ctx, interval) != nil {
			return err
		}
	}
}

// Writer is a Store that can also write individual notes. See storage.Movable for SwapNote.
type Writer interface {
	Store
	SwapNote(ctx context.Context, old string, n storage.Note) error
}

// maxDeletionsPerWrite limits how many records one Write deletes.
const maxDeletionsPerWrite = 10

// Write adds a record to the audit log, and deletes a few outdated records. It is idempotent: writing the same r and
// discriminator again adds no duplicate. See Note for the meaning of discriminator.
func Write(ctx context.Context, store Writer, r operator.Record, discriminator string) error {
	if err := store.SwapNote(ctx, "" /* old */, Note(r, discriminator)); err != nil {
		return err
	}
	outdated, err := Outdated(ctx, store, r.At, maxDeletionsPerWrite)
	if err != nil {
		return err
	}
	for _, n := range outdated {
		// Swapping in a note without a value deletes the note. ErrMoved means that another server has deleted it first.
		err := store.SwapNote(ctx, n.Value, storage.Note{Kind: n.Kind, Key: n.Key})
		if err != nil && !errors.Is(err, storage.ErrMoved) {
			return err
		}
	}
	return nil
}

// Outdated returns up to limit notes that should be deleted, oldest first. A note is outdated if it is older than Keep,
// or if the log has reached maxRecords.
func Outdated(ctx context.Context, store Store, now time.Time, limit int) ([]storage.Note, error) {
	notes, err := store.Notes(ctx, storage.NoteAudit)
	if err != nil {
		return nil, err
	}
	cutoffKey := noteKey(now.Add(-Keep), "", "")
	end := 0
	for end < min(limit, len(notes)) {
		expired := notes[end].Key < cutoffKey
		logIsFull := len(notes)-end >= maxRecords
		if !expired && !logIsFull {
			break
		}
		end++
	}
	return notes[:end], nil
}
