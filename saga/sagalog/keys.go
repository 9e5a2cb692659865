package sagalog

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"unicode/utf8"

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

// shortKey returns the form of a key that fits into Seata's column. That is the key itself if it is short enough, and
// otherwise a prefix of the key followed by "#" and a hash.
func shortKey(key string) string {
	if utf8.RuneCountInString(key) <= history.KeyColumn {
		return key
	}
	sum := sha256.Sum256([]byte(key))
	digest := "#" + hex.EncodeToString(sum[:16])
	return string([]rune(key)[:history.KeyColumn-len(digest)]) + digest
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
