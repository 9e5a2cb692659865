package redis

import (
	"context"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/storage"
)

// wrongType has an error of Redis about a transaction's keys mean that this one is damaged,
// if it says that somebody has put something else there.
func wrongType(key string, err error) error {
	if err == nil || !strings.Contains(err.Error(), "WRONGTYPE") {
		return err
	}
	return fmt.Errorf("%w: %s, which must be a hash, or the list of its branches has another type: restore it: %w", storage.ErrDamaged, key, err)
}

// recheckDamaged resumes the damaged transactions whose record has been corrected or removed.
func (s *Store) recheckDamaged(ctx context.Context) error {
	members := s.damages.Some(scanPage)
	if len(members) == 0 {
		return nil
	}
	records, err := s.readPage(ctx, members)
	if err != nil {
		return s.failedRead("check whether damaged transactions are repaired", err)
	}
	for i, r := range records {
		if r == nil || r.damage == nil {
			s.damages.Mended(members[i])
		}
	}
	return nil
}
