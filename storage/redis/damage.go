package redis

import (
	"context"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/storage"
)

// wrongTypeAsDamage converts a WRONGTYPE error about a transaction's keys to storage.ErrDamaged, because it means that someone
// has stored another type of value there. It returns other errors unchanged.
func wrongTypeAsDamage(key string, err error) error {
	if err == nil || !strings.Contains(err.Error(), "WRONGTYPE") {
		return err
	}
	return fmt.Errorf("%w: %s, which must be a hash, or the list of its branches has another type: restore it: %w", storage.ErrDamaged, key, err)
}

// recheckDamaged reads some of the damaged transactions again, those whose keys
// could not be decoded. If a record has been corrected or removed, the transaction
// no longer counts as damaged, and its processing resumes.
func (s *Store) recheckDamaged(ctx context.Context) error {
	members := s.damages.Some(scanPage)
	if len(members) == 0 {
		return nil
	}
	records, err := s.readPage(ctx, members)
	if err != nil {
		return s.readError("check whether damaged transactions are repaired", err)
	}
	for i, r := range records {
		if r == nil || r.damage == nil {
			s.damages.Mended(members[i])
		}
	}
	return nil
}
