package redis

import (
	"strconv"

	"github.com/qiao-tx/qiao/storage"
)

// takeIdempotencyKey adds the commands that check and record the idempotency key (a
// storage.Claim) with which b begins its transaction, if it has one. They must be
// the plan's first commands, because the script apply.lua treats only a leading GET
// as a precondition: the key must not exist.
func (p *plan) takeIdempotencyKey(b *storage.Batch) {
	entry, ok := b.Claim()
	if !ok {
		return
	}
	key := p.prefix + "QIAO_CLAIM_" + entry.Name()
	if b.Resume == 0 { // A transaction that is copied from another store is never refused because of its key.
		p.addCommand("GET", key)
	}
	ttlMillis := max(entry.ExpiresAt-b.Global.BeganAt, 1)
	p.addCommand("SET", key, entry.String(), "NX", "PX", strconv.FormatInt(ttlMillis, 10))
}

// idempotencyKeyError returns a *storage.Claimed if the reply of apply.lua says that the idempotency key is already in use. It
// returns nil for other replies.
func idempotencyKeyError(reply any) error {
	list, _ := reply.([]any)
	if len(list) != 1 {
		return nil
	}
	text, _ := list[0].(string)
	earlier, ok := storage.ParseClaim(text)
	if !ok {
		return nil
	}
	return &storage.Claimed{Earlier: earlier}
}
