package memory

import (
	"bufio"
	"cmp"
	"slices"

	"github.com/qiao-tx/qiao/storage"
)

const (
	// keyCap bounds the keys to about 70 MB; beyond it those go that expire first.
	keyCap = 500_000
	// noteIdempotency is the kind of note as which a snapshot has a key, so that releases without keys can read it.
	noteIdempotency = "claim"
)

// idempotencyKeys are those of begins. What it holds depends only on the batches, so replicas agree.
type idempotencyKeys struct {
	byKey map[[16]byte]*storage.Claim
	// seconds are in the order of time. Their slices are only appended to, so a snapshot can share them.
	seconds []keysOfSecond
}

// keysOfSecond has the keys that expire in the second before end, which is in milliseconds.
type keysOfSecond struct {
	end  int64
	keys []*storage.Claim
}

// take records the key of b, if it has one, or refuses b.
func (c *idempotencyKeys) take(b *storage.Batch) error {
	entry, ok := b.Claim()
	if !ok {
		return nil
	}
	switch earlier := c.byKey[entry.Key]; {
	case earlier == nil:
		c.add(entry)
	case b.Resume == 0:
		return &storage.Claimed{Earlier: *earlier}
	}
	return nil
}

func (c *idempotencyKeys) add(entry storage.Claim) {
	if c.byKey == nil {
		c.byKey = make(map[[16]byte]*storage.Claim)
	}
	if len(c.byKey) >= keyCap {
		c.expire(c.seconds[0].end)
	}
	end := (entry.ExpiresAt/1000 + 1) * 1000
	i, found := slices.BinarySearchFunc(c.seconds, end, func(s keysOfSecond, end int64) int { return cmp.Compare(s.end, end) })
	if !found {
		c.seconds = slices.Insert(c.seconds, i, keysOfSecond{end: end})
	}
	c.seconds[i].keys = append(c.seconds[i].keys, &entry)
	c.byKey[entry.Key] = &entry
}

func (c *idempotencyKeys) expire(now int64) {
	for len(c.seconds) > 0 && c.seconds[0].end <= now {
		for _, entry := range c.seconds[0].keys {
			delete(c.byKey, entry.Key)
		}
		c.seconds[0], c.seconds = keysOfSecond{}, c.seconds[1:]
	}
}

// expiresKeys reports whether b is a begin whose time frees keys. Only batches advance the store's clock, so a
// store that is full of keys would stay full if it refused them all.
func (s *Store) expiresKeys(b *storage.Batch) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(b.Add) == 0 && b.At > s.clock && len(s.idempotencyKeys.seconds) > 0 && s.idempotencyKeys.seconds[0].end <= b.At
}

func writeIdempotencyKeys(out *bufio.Writer, seconds []keysOfSecond, between func()) {
	for _, second := range seconds {
		between()
		for _, entry := range second.keys {
			writeNote(out, storage.Note{Kind: noteIdempotency, Key: entry.Name(), Value: entry.String()})
		}
	}
}
