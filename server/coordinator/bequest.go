package coordinator

import (
	"bytes"
	"compress/gzip"
	"encoding/gob"
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/internal/readset"
	"github.com/qiao-tx/qiao/server/lockqueue"
)

// bequest is the part of a Coordinator's memory without which open transactions would fail. At a planned change, the
// Coordinator that serves next inherits it. It is stored as a compressed gob, because keys may be binary.
type bequest struct {
	Version int
	Reads   readset.Snapshot
	Readers []readset.ReaderSnapshot
	Turns   []savedTurn
}

// bequestVersion must be raised when a check comes to rely on a new field, which another release would drop unnoticed.
// Version 2 has the fields of version 1. It is for successors that can decrypt the sequence numbers of transactions.
const bequestVersion = 2

// savedTurn is a granted reservation. Without it, the next reader in the queue would load the same value, and one of the
// two saves would be refused.
type savedTurn struct{ XID, Holder, Client, Resource, LockKey string }

// compressionRatio is about how much smaller a bequest is than its estimated size in memory.
const compressionRatio = 16

// Bequest returns at most maxBytes for Config.Inherited of the next Coordinator, or nil. Call it after Close, and only
// once the store fails all reads. Otherwise this Coordinator could still confirm a read that the result lacks.
func (c *Coordinator) Bequest(maxBytes int) []byte {
	c.repeatable.mu.Lock()
	defer c.repeatable.mu.Unlock()
	c.reads.Lock()
	defer c.reads.Unlock()
	for budget := compressionRatio * maxBytes; budget > 0; budget /= 4 {
		b := bequest{Version: bequestVersion, Reads: c.reads.Snapshot(budget), Readers: c.repeatable.validator.Snapshot(budget)}
		room := budget
		for _, turn := range c.turnsAtClose {
			if size := len(turn.XID) + len(turn.Resource) + len(turn.LockKey); size < room {
				room -= size
				b.Turns = append(b.Turns, turn)
			}
		}
		var encoded bytes.Buffer
		w := gzip.NewWriter(&encoded)
		_ = gob.NewEncoder(w).Encode(b) // Neither the encoding nor the buffer can fail.
		_ = w.Close()
		if encoded.Len() <= maxBytes {
			return encoded.Bytes()
		}
	}
	return nil
}

// inherit takes over a predecessor's memory. If it is unreadable, the reads count as lost.
func (c *Coordinator) inherit(encoded []byte) {
	b, err := decodeBequest(encoded)
	if err != nil {
		c.cfg.Logger.Warn("the reads of the open transactions are lost, so their overwrites fail", "error", err)
		return
	}
	c.reads.Restore(b.Reads, c.ids.counter.Load())
	c.repeatable.restore(b.Readers)
	for _, turn := range b.Turns {
		c.restoreTurn(turn)
	}
}

func decodeBequest(encoded []byte) (b bequest, _ error) {
	r, err := gzip.NewReader(bytes.NewReader(encoded))
	if err != nil {
		return b, fmt.Errorf("decompress the predecessor's reads: %w", err)
	}
	if err := gob.NewDecoder(r).Decode(&b); err != nil {
		return b, fmt.Errorf("decode the predecessor's reads: %w", err)
	}
	if b.Version > bequestVersion {
		return b, fmt.Errorf("the predecessor has stored its reads in version %d, and this release knows only those up to %d", b.Version, bequestVersion)
	}
	return b, nil
}

// restoreTurn grants a reservation again, with a new lease.
func (c *Coordinator) restoreTurn(turn savedTurn) {
	m := &protocol.GlobalLockQuery{XID: turn.XID, ResourceID: turn.Resource, LockKey: turn.LockKey}
	r := c.newReservation(Caller{ClientID: turn.Client}, m, ext.Reserve{Holder: turn.Holder}, func(protocol.Message, map[string]string) {})
	r.Request = &r.lockRequest
	r.Rows, _ = r.rowKeys() // The predecessor has parsed the same key.
	now := c.nowMillis()
	c.locks.reservedAt.Store(now)
	if c.locks.fast.add(&r.lockRequest) {
		c.locks.fast.grant(&r.lockRequest, now+lockqueue.ReservationLease.Milliseconds())
	}
}

// grantedTurns lists the reservations that hold a grant.
func (l *lockWaits) grantedTurns() (turns []savedTurn) {
	add := func(r *lockRequest) {
		if r.Kind == lockqueue.Reservation {
			turns = append(turns, savedTurn{r.XID, r.Holder, r.Client, r.resource, r.lockKey})
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range l.queue.Granted() {
		if w.Kind != lockqueue.Placeholder {
			add(requestOf(w))
		}
	}
	l.fast.removeAll(func(r *lockRequest) bool {
		if r.fast == fastGranted {
			add(r)
		}
		return false
	})
	return turns
}
