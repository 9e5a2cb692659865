package shared

import (
	"context"

	"github.com/qiao-tx/qiao/storage"
)

// Reads implements the query methods of storage.Store by delegation. For each query, the function returns the store
// that may serve it now, or an error that explains why no store may. storage/replica uses it to serve reads only on the
// leader.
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

// ReadsOf returns Reads that delegate to the store returned by currentStore.
func ReadsOf[S storage.Store](currentStore func() (S, error)) Reads {
	return func() (storage.Store, error) {
		s, err := currentStore()
		if err != nil {
			return nil, err // avoid returning a typed nil S in the interface
		}
		return s, nil
	}
}
