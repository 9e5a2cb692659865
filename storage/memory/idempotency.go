package memory

import (
	"bufio"
	"cmp"
	"slices"

	"github.com/qiao-tx/qiao/storage"
)

const (
	// maxIdempotencyKeys limits the number of idempotency keys, and so their memory to about 70 MB. At the limit, the keys that
	// expire first are evicted.
	maxIdempotencyKeys = 500_000
	// noteIdempotency is the kind of note (a small key-value record) under which a
	// snapshot stores an idempotency key. Using notes lets releases without
	// idempotency keys read the snapshot.
	noteIdempotency = "claim"
)

// idempotencyKeys remembers the idempotency keys with which transactions were begun,
// so that a repeated begin request does not start a second transaction. Each
// storage.Claim binds one key to its transaction. The content depends only on the
// applied batches, so all replicas agree.
type idempotencyKeys struct {
	byKey map[[16]byte]*storage.Claim
	// groups holds the keys by their second of expiry, in ascending order. Each group's slice is append-only, so a
	// snapshot can share it.
	groups []expiryGroup
}

// expiryGroup holds the keys that expire in the second before end, a Unix time in milliseconds.
type expiryGroup struct {
	end  int64
	keys []*storage.Claim
}

// record stores the idempotency key of b, if it has one. If the key is already known, it returns a *storage.Claimed,
// unless b is a transaction copied from another store (Batch.Resume).
func (c *idempotencyKeys) record(b *storage.Batch) error {
	entry, ok := b.Claim()
	if !ok {
		return nil
	}
	earlier := c.byKey[entry.Key]
	if earlier == nil {
		c.add(entry)
		return nil
	}
	if b.Resume != 0 {
		return nil
	}
	return &storage.Claimed{Earlier: *earlier}
}

func (c *idempotencyKeys) add(entry storage.Claim) {
	if c.byKey == nil {
		c.byKey = make(map[[16]byte]*storage.Claim)
	}
	if len(c.byKey) >= maxIdempotencyKeys {
		c.expire(c.groups[0].end)
	}
	end := (entry.ExpiresAt/1000 + 1) * 1000 // the next full second
	i, found := slices.BinarySearchFunc(c.groups, end, func(s expiryGroup, end int64) int { return cmp.Compare(s.end, end) })
	if !found {
		c.groups = slices.Insert(c.groups, i, expiryGroup{end: end})
	}
	c.groups[i].keys = append(c.groups[i].keys, &entry)
	c.byKey[entry.Key] = &entry
}

func (c *idempotencyKeys) expire(now int64) {
	for len(c.groups) > 0 && c.groups[0].end <= now {
		for _, entry := range c.groups[0].keys {
			delete(c.byKey, entry.Key)
		}
		c.groups[0] = expiryGroup{} // let the garbage collector free the keys
		c.groups = c.groups[1:]
	}
}

// HasKey reports whether a transaction has taken the idempotency key.
func (s *Store) HasKey(key [16]byte) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.idempotencyKeys.byKey[key] != nil
}

// expiresKeys reports whether b adds no branches and is late enough to make some
// idempotency keys expire. Store.Reserve, which enforces the memory limit, admits
// such a begin even when memory is full. Only batches advance the store's clock, so
// a store full of keys would stay full if it refused every begin.
func (s *Store) expiresKeys(b *storage.Batch) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if len(b.Add) > 0 || b.At <= s.clock {
		return false
	}
	groups := s.idempotencyKeys.groups
	return len(groups) > 0 && groups[0].end <= b.At
}

// writeIdempotencyKeys writes the keys to a snapshot as notes. It calls yield before each group, to let other
// goroutines run.
func writeIdempotencyKeys(out *bufio.Writer, groups []expiryGroup, yield func()) {
	for _, group := range groups {
		yield()
		for _, entry := range group.keys {
			writeNote(out, storage.Note{Kind: noteIdempotency, Key: entry.Name(), Value: entry.String()})
		}
	}
}
