package shared

import (
	"context"

	"github.com/qiao-tx/qiao/storage"
)

// Reads passes the queries of a storage.Store on to the one that may answer now, or answers why none may.
type Reads func() (storage.Store, error)

// Load implements storage.Store.
func (r Reads) Load(ctx context.Context, xid string) (storage.State, error) {
	s, err := r()
	if err != nil {
		return storage.State{}, err
	}
	return s.Load(ctx, xid)
}

// CheckLocks implements storage.Store.
func (r Reads) CheckLocks(ctx context.Context, xid string, rows []storage.RowKey) error {
	s, err := r()
	if err != nil {
		return err
	}
	return s.CheckLocks(ctx, xid, rows)
}

// Due implements storage.Store.
func (r Reads) Due(ctx context.Context, now int64, limit int) ([]string, error) {
	s, err := r()
	if err != nil {
		return nil, err
	}
	return s.Due(ctx, now, limit)
}

// Scan implements storage.Store.
func (r Reads) Scan(ctx context.Context, after int64, f func(storage.State) bool) error {
	s, err := r()
	if err != nil {
		return err
	}
	return s.Scan(ctx, after, f)
}

// ScanLocks implements storage.Store.
func (r Reads) ScanLocks(ctx context.Context, f func(storage.RowKey, storage.Lock) bool) error {
	s, err := r()
	if err != nil {
		return err
	}
	return s.ScanLocks(ctx, f)
}

// LastID implements storage.Store.
func (r Reads) LastID(ctx context.Context) (int64, error) {
	s, err := r()
	if err != nil {
		return 0, err
	}
	return s.LastID(ctx)
}

// ReadsOf are the queries to whichever store present returns.
func ReadsOf[S storage.Store](present func() (S, error)) Reads {
	return func() (storage.Store, error) {
		s, err := present()
		if err != nil {
			return nil, err // and no S that is nil
		}
		return s, nil
	}
}
