package backup

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
	"github.com/qiao-tx/qiao/storage/move"
	"github.com/qiao-tx/qiao/storage/replica"
)

// Options configures Restore.
type Options struct {
	// Now is the current time. New ids are derived from it, so it must not be earlier than the backup.
	Now time.Time
	// Progress, if not nil, tracks the progress of the restore. Logger receives the store's warnings.
	Progress *move.Progress
	Logger   *slog.Logger
}

// Restore creates a store in the empty directory dir from a backup file.
//
// All unfinished transactions in the new store wait for an operator (see txn.Restored). New ids start above any id that
// can have been issued since the backup. After an error or a crash the directory contains no usable store, and Restore
// may be called again.
func Restore(ctx context.Context, file, dir string, o Options) (head Head, content move.Content, err error) {
	head, store, err := Read(file, nil /* progress */)
	if err != nil {
		return head, content, err
	}
	source, err := newRestoredView(ctx, store, head.At, o.Now)
	if err != nil {
		return head, content, err
	}
	path, err := filepath.Abs(file)
	if err != nil {
		return head, content, err
	}
	err = replica.Fill(replica.Config{Dir: dir, Logger: o.Logger}, func(to *replica.Store) error {
		content, err = move.Copy(ctx, source, to, move.Options{Source: "backup:" + path, Now: o.Now.UnixMilli(), Progress: o.Progress})
		return err
	})
	return head, content, err
}

// restoredView is a view of a backup's content with the changes that a restore makes: transactions and their locks are
// marked as restored, and the last id is raised. Restore copies this view into the new store.
type restoredView struct {
	*memory.Store
	takenAt time.Time
	lastID  int64
}

// newRestoredView returns the restored view of a backup. It fails if the clock is evidently wrong, because the new ids
// depend on it.
func newRestoredView(ctx context.Context, store *memory.Store, takenAt, now time.Time) (*restoredView, error) {
	if now.Before(takenAt) {
		return nil, fmt.Errorf("the backup is of %s, and the clock of this machine says %s: correct it, as new ids begin at the time",
			takenAt.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	last, err := store.LastID(ctx)
	if err != nil {
		return nil, err
	}
	next := storage.SequenceSince(last, takenAt, now)
	if next>>storage.SequenceBits != 0 { // the sequence number has overflowed
		return nil, fmt.Errorf("no ids are left at %s: correct the clock of this machine", now.UTC().Format(time.RFC3339))
	}
	return &restoredView{store, takenAt, next}, nil
}

// Scan implements storage.Store.
func (v *restoredView) Scan(ctx context.Context, after int64, f func(storage.State) bool) error {
	return v.Store.Scan(ctx, after, func(s storage.State) bool { return f(txn.Restored(s, v.takenAt)) })
}

// ScanLocks implements storage.Store.
func (v *restoredView) ScanLocks(ctx context.Context, f func(storage.RowKey, storage.Lock) bool) error {
	return v.Store.ScanLocks(ctx, func(row storage.RowKey, l storage.Lock) bool {
		l.Status = txn.RestoredStatus(l.Status)
		return f(row, l)
	})
}

// LastID implements storage.Store.
func (v *restoredView) LastID(context.Context) (int64, error) { return v.lastID, nil }
