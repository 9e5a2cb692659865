package sagalog

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// A business key is the application's name for a saga, such as an order number.
// Seata's column business_key holds 48 characters, and a prefix plus a UUID easily
// exceeds that. If a saga that is written as a Go function has a longer key, the
// full key is stored among its start parameters, under the name history.FullKey. The
// column then holds a short form.

// maxKeyLength is the maximum length, in characters, of a business key that is stored in the short form.
const maxKeyLength = 255

// shortKeyPrefix is the number of a long key's characters that its short form keeps before the hash.
const shortKeyPrefix = history.KeyColumn - len("#") - 32

// shortKey returns the form of a key that fits into Seata's column. That is the key itself if it is short enough, and
// otherwise a prefix of the key followed by "#" and a hash.
func shortKey(key string) string {
	if utf8.RuneCountInString(key) <= history.KeyColumn {
		return key
	}
	sum := sha256.Sum256([]byte(key))
	digest := "#" + hex.EncodeToString(sum[:16])
	return string([]rune(key)[:shortKeyPrefix]) + digest
}

// storedKey returns the value for the column business_key of a new instance.
func (l *requestBuilder) storedKey(i *machine.Instance) string {
	key := i.BusinessKey
	// A key cannot be shortened unless the start parameters hold the full key.
	if key == "" || i.StartParams[history.FullKey] != key {
		return key
	}
	excess, _ := l.store.limits.columns[l.store.cfg.TablePrefix+"state_machine_inst.business_key"].excess(key)
	if excess == 0 {
		// The column is wider than in Seata's schema. It may have been widened after a saga with this key was stored in
		// the short form, so check for that duplicate too.
		l.require(shortKeyIsNew, shortKey(key), i.Tenant)
		return key
	}
	if n := utf8.RuneCountInString(key); n > maxKeyLength {
		l.err = fmt.Errorf("%w: the business_key has %d characters, and may have %d", ErrValue, n, maxKeyLength)
	}
	return shortKey(key)
}

// restoreKey replaces the short form of an instance's business key with the key itself.
func restoreKey(i *machine.Instance) {
	if key, ok := i.StartParams[history.FullKey].(string); ok && shortKey(key) == i.BusinessKey {
		i.BusinessKey = key
	}
}

// ErrSimilarKey means that another saga has a business key which the table cannot tell from the given one, such as
// "order-aB" and "order-Ab".
var ErrSimilarKey = errors.New("the table's collation takes another saga's key or tenant for the same; " +
	"migrate the table as docs/saga.md#business-keys-on-mysql describes")

// ByBusinessKey implements Store.
func (s *SQL) ByBusinessKey(ctx context.Context, tenant, key string) (*machine.Log, error) {
	if err := s.settleUnknownWrites(ctx); err != nil {
		return nil, err
	}
	id, err := s.findKey(ctx, tenant, key)
	if errors.Is(err, ErrSimilarKey) {
		err = fmt.Errorf("%w: %w", ErrNotFound, err)
	}
	if err != nil {
		return nil, fmt.Errorf("saga log: business key %q: %w", key, err)
	}
	return s.Load(ctx, id)
}

// hasExactKey returns a condition whose two arguments are a key and its short form.
func (s *SQL) hasExactKey() string {
	return "(" + ownsql.Repeat(s.dialect.EqualsExactly("business_key"), " OR ", 2) + ")"
}

// findKey returns the id of the instance with exactly this key. It fails with ErrNotFound or ErrSimilarKey if there is none.
func (s *SQL) findKey(ctx context.Context, tenant, key string) (id string, _ error) {
	query := "SELECT id, " + s.hasExactKey() + " AND " + s.dialect.EqualsExactly("tenant_id") + " AS is_exact " +
		"FROM {p}state_machine_inst WHERE business_key IN (?, ?) AND tenant_id = ?"
	missing := ErrNotFound
	err := s.forEachRow(ctx, query, slices.Repeat([]any{key, shortKey(key), tenant}, 2), func(r *record) error {
		missing = ErrSimilarKey
		if r.flag("is_exact") {
			id = r.text("id")
		}
		return nil
	})
	if err == nil && id == "" {
		return "", missing
	}
	return id, err
}

// exactKeyExists returns a condition whose arguments are a stored key and its tenant, twice.
func (s *SQL) exactKeyExists() string {
	return "EXISTS (SELECT 1 FROM " + instanceTable + " WHERE business_key = ? AND tenant_id = ? AND " +
		s.dialect.EqualsExactly("business_key") + " AND " + s.dialect.EqualsExactly("tenant_id") + ")"
}

// sameKeyError is an ErrExists that the writer has confirmed on its own connection. The pool may have none to spare.
type sameKeyError struct{ error }

func (e sameKeyError) Unwrap() error { return e.error }

// confirmDuplicate returns duplicate, the ErrExists of a start, only if it is not due to another key. A caller takes that
// error for proof that its saga has already started.
func (s *SQL) confirmDuplicate(ctx context.Context, i *machine.Instance, duplicate error) error {
	if errors.As(duplicate, new(sameKeyError)) {
		return duplicate
	}
	switch _, err := s.findKey(ctx, i.Tenant, i.BusinessKey); {
	case err == nil, errors.Is(err, ErrNotFound):
		return duplicate
	case errors.Is(err, ErrSimilarKey):
		return fmt.Errorf("saga log: business key %q: %w: %w", i.BusinessKey, ErrValue, err)
	default:
		return fmt.Errorf("saga log: %w: read the saga with the business key %q: %w", ErrNotWritten, i.BusinessKey, err)
	}
}
