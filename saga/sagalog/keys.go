package sagalog

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// Seata's column for business keys holds 48 characters, which a prefix and a UUID easily exceed. A saga in code with a
// longer key has it among its parameters, and the column gets a short form.

// maxKeyLength bounds a business key that needs the short form, in characters.
const maxKeyLength = 255

// shortKey returns a key that fits into Seata's column: the key itself, or else its beginning and its digest.
func shortKey(key string) string {
	if utf8.RuneCountInString(key) <= history.KeyColumn {
		return key
	}
	sum := sha256.Sum256([]byte(key))
	digest := "#" + hex.EncodeToString(sum[:16])
	return string([]rune(key)[:history.KeyColumn-len(digest)]) + digest
}

// storedKey returns the value for the column business_key of a new instance.
func (l *changeList) storedKey(i *machine.Instance) string {
	key := i.BusinessKey
	if key == "" || i.StartParams[history.FullKey] != key {
		return key
	}
	excess, _ := l.s.limits.columns[l.s.cfg.TablePrefix+"state_machine_inst.business_key"].excess(key)
	if excess == 0 {
		// The column is wider than Seata's. It may have been widened after a saga was stored with the short form.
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
