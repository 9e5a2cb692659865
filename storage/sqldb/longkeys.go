package sqldb

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"

	"github.com/qiao-tx/qiao/storage"
)

// This file stores the locks of rows whose keys are longer than lock_table.row_key, which has 128 characters in Seata's
// tables. The end of such a key is replaced by a hash of the whole key. A collision would only cause a false conflict.

// hashSuffix returns the end of an overlong key's stored form.
func hashSuffix(row storage.RowKey) string {
	sum := sha256.Sum256([]byte(row))
	return fmt.Sprintf("#%x", sum[:8])
}

var endsInHash = regexp.MustCompile(`#[0-9a-f]{16}$`)

func (c keyComparison) isOverlong(row storage.RowKey) bool {
	return c.characters > 0 && isLonger(string(row), c.characters)
}

// fit returns the form of row that lock_table.row_key holds.
func (c keyComparison) fit(row storage.RowKey) storage.RowKey {
	if !c.isOverlong(row) {
		return row
	}
	suffix := hashSuffix(row)
	kept := max(int(c.characters)-len(suffix), 0)
	return storage.RowKey(string([]rune(row)[:kept]) + suffix)
}

// fitAll applies fit to each row. It does not modify rows.
func (c keyComparison) fitAll(rows []storage.RowKey) []storage.RowKey {
	if !slices.ContainsFunc(rows, c.isOverlong) {
		return rows
	}
	stored := make([]storage.RowKey, len(rows))
	for i, row := range rows {
		stored[i] = c.fit(row)
	}
	return stored
}

// originalKeys maps stored keys to the overlong keys that they stand for. It is a cache for one scan of the locks.
type originalKeys map[storage.RowKey]storage.RowKey

// find reverses fit for a row that transaction x has locked. If x has ended meanwhile, it returns the stored key.
func (o originalKeys) find(ctx context.Context, s *Store, stored storage.RowKey, x string) (storage.RowKey, error) {
	if o[stored] == "" && endsInHash.MatchString(string(stored)) {
		state, err := s.Load(ctx, x)
		if err != nil {
			return "", err
		}
		for _, b := range state.Branches {
			rows, _ := storage.RowKeys(b.ResourceID, b.LockKey) // A malformed lock key has no locks.
			for _, row := range rows {
				o[s.rowKeys.fit(row)] = row
			}
		}
	}
	return cmp.Or(o[stored], stored), nil
}
