package coordinator

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/internal/idcipher"
	"github.com/qiao-tx/qiao/storage"
)

// Ids have Seata's layout (org.apache.seata.common.util.IdWorker): a worker id of ten bits, followed by a sequence
// number of storage.SequenceBits bits. In a transaction's id, that number is encrypted (see package idcipher).
const maxWorkerID = 1023

const (
	sequenceMask = 1<<storage.SequenceBits - 1
	// idRange is how many sequence numbers are reserved at a time, enough for one second on a busy server.
	idRange = 1 << 16
)

// ids generates transaction and branch ids that have never been used before, even across restarts.
//
// A branch's id leaves the node only after it has been stored. The store cannot read the sequence number in a
// transaction's id, so that number must lie in a range that is durably reserved.
type ids struct {
	store  storage.Store
	worker func() int
	clock  func() time.Time
	cipher idcipher.Cipher
	// lastWorker is the worker id of the latest id, and counter is its sequence number.
	lastWorker, counter atomic.Int64
	// reserved is the end of the durably reserved ranges. Every later coordinator starts above it.
	reserved atomic.Int64

	mu        sync.Mutex
	reserving bool                        // a reservation is being written
	waiting   []func(id int64, err error) // the begins that need it
}

// newIDs returns a generator that starts above the highest id that any node has stored or reserved. So ids do not
// repeat even if the clock is set back.
func newIDs(ctx context.Context, cfg Config) (*ids, error) {
	last, err := cfg.Store.LastID(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the last id from the store: %w", err)
	}
	key, err := idKey(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("load the key of the transaction ids: %w", err)
	}
	g := &ids{store: cfg.Store, worker: cfg.Worker, clock: cfg.Clock, cipher: idcipher.New(key)}
	g.lastWorker.Store(int64(cfg.Worker()))
	g.counter.Store(max(storage.SequenceAt(cfg.Clock()), last&sequenceMask, idcipher.Limit))
	return g, nil
}

// idKey returns the key that all coordinators of a store share. The first of them generates it.
func idKey(ctx context.Context, cfg Config) (key idcipher.Key, _ error) {
	if cfg.IDKey != nil {
		return *cfg.IDKey, nil
	}
	store, keepsNotes := cfg.Store.(interface {
		Notes(ctx context.Context, kind string) ([]storage.Note, error)
		SwapNote(ctx context.Context, old string, n storage.Note) error
	})
	if !keepsNotes {
		return key, fmt.Errorf("%w: it keeps no notes", storage.ErrUnfit)
	}
	notes, err := store.Notes(ctx, storage.NoteIDKey)
	if err == nil && len(notes) == 0 {
		rand.Read(key[:])
		err = store.SwapNote(ctx, "", storage.Note{Kind: storage.NoteIDKey, Key: "key", Value: hex.EncodeToString(key[:])})
		if !errors.Is(err, storage.ErrMoved) {
			return key, err
		}
		notes, err = store.Notes(ctx, storage.NoteIDKey) // Another node was faster.
	}
	if err != nil {
		return key, err
	}
	if len(notes) == 1 {
		if stored, err := hex.DecodeString(notes[0].Value); err == nil && len(stored) == len(key) {
			return idcipher.Key(stored), nil
		}
	}
	return key, fmt.Errorf("the note of kind %q is damaged: delete it from the store", storage.NoteIDKey)
}

// next returns a new plain id, as branches have.
func (g *ids) next() int64 {
	worker := int64(g.worker())
	if worker != g.lastWorker.Load() {
		// The worker id has changed. Its previous owner may have started later than this node, and used higher sequence
		// numbers, so advance the counter to the current time.
		now := storage.SequenceAt(g.clock())
		for {
			current := g.counter.Load()
			if current >= now || g.counter.CompareAndSwap(current, now) {
				break
			}
		}
		g.lastWorker.Store(worker)
	}
	return worker<<storage.SequenceBits | g.counter.Add(1)
}

// nextTransaction returns a new transaction id, or 0 if the reserved ranges are used up. When less than one range is
// left, it reserves more in the background.
func (g *ids) nextTransaction() int64 {
	plain := g.next()
	left := g.reserved.Load() - plain&sequenceMask
	if left < 0 {
		return 0
	}
	if left < idRange {
		g.reserve(nil)
	}
	if id := g.cipher.Encrypt(plain); id != 0 {
		return id
	}
	return g.nextTransaction()
}

// reserve starts to reserve the next ranges, unless that is under way. Afterwards it passes a new transaction id or the
// store's error to use, which may be nil.
func (g *ids) reserve(use func(id int64, err error)) {
	g.mu.Lock()
	if use != nil {
		g.waiting = append(g.waiting, use)
	}
	underWay := g.reserving
	g.reserving = true
	g.mu.Unlock()
	if underWay {
		return
	}
	// The write makes Store.LastID return at least mark. Each attempt has another mark, because a failed one may be stored.
	mark := g.next() + 2*idRange
	done := func(err error) { g.finishReservation(mark&sequenceMask, err) }
	if err := g.store.Submit(storage.Used(mark), done); err != nil {
		done(err)
	}
}

func (g *ids) finishReservation(end int64, err error) {
	if err == nil {
		g.reserved.Store(end)
	}
	g.mu.Lock()
	waiting := g.waiting
	g.waiting, g.reserving = nil, false
	g.mu.Unlock()
	for _, use := range waiting {
		if err != nil {
			use(0, err)
		} else if id := g.nextTransaction(); id != 0 {
			use(id, nil)
		} else {
			g.reserve(use)
		}
	}
}

// sequenceOf returns the number by which package readset knows a transaction, or 0 if x is no XID.
func (g *ids) sequenceOf(x string) int64 {
	id := xid.ID(x)
	if id == 0 {
		return 0
	}
	return g.cipher.Sequence(id, g.counter.Load())
}
