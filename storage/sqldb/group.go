package sqldb

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

// group is several Batches that share one SQL transaction. It is decided without
// I/O: from what the database says, read under the locks of the transactions'
// rows, to what has to be written. A Batch that is refused changes nothing.
type group struct {
	batches []*storage.Batch
	results []error
	// wanted are the rows that the Batch's new branches lock.
	wanted [][]storage.RowKey

	before     map[string]*record
	after      map[string]*record
	tombstones map[int64]tombstone
	// holders are those of the wanted rows; a transaction that lets go of one
	// leaves no holder.
	holders map[storage.RowKey]holder
	// found are the holders as they were read; wantedRows all rows that the group
	// wants.
	found      map[storage.RowKey]holder
	wantedRows map[storage.RowKey]struct{}
	// untouched is, by XID, the number of leading branches whose row locks the group leaves alone.
	untouched map[string]int
	// classes: the rows in holders, found and wantedRows stand for their classes.
	classes classes
	// clock is the latest moment of a Batch, in milliseconds since 1970; micros the
	// database's when the group was read, in microseconds.
	clock, micros int64
	// takenKeys are the records of the idempotency keys that the group wants, by name; newKeys are the new ones among them.
	takenKeys map[string]storage.Claim
	newKeys   []storage.Claim
	// uncached: an attempt has failed, so that nothing is taken for granted.
	uncached bool
}

// record is a transaction as the database has it.
type record struct {
	storage.State
	// created reports when each branch was created, in microseconds since 1970, ascending in the order of the branches.
	// Records share it, so it may have branches that are gone.
	created map[int64]int64
	// left is what stockFingerprint was when this program last wrote the transaction.
	left int64
	// decided is the status that this program gave it, 0 when none; outcome how it
	// has ended should another program remove it, 0 when that cannot be told.
	decided, outcome protocol.GlobalStatus
	// overwritten is the status with which another program contradicted decided.
	overwritten protocol.GlobalStatus
	// damage says what of it cannot be read, or is nil. With one nothing else here counts.
	damage error
	// bare are the branches that another program has registered.
	bare []int64
	// freed: no branch holds locks, whatever its own row says.
	freed bool
	// statusOnly: of its row in global_table only the status differs.
	statusOnly bool
}

// tombstone is the tombstone of a transaction.
type tombstone struct {
	xid string
	storage.Tombstone
}

// holder is the holder of a row.
type holder struct {
	xid    string
	branch int64
	status protocol.GlobalStatus
}

// newGroup takes the Batches in, and refuses those that name no rows.
func newGroup(batches []*storage.Batch) *group {
	g := &group{batches: batches, results: make([]error, len(batches)), wanted: make([][]storage.RowKey, len(batches))}
	for i, b := range batches {
		g.clock = max(g.clock, b.At)
		g.wanted[i], g.results[i] = shared.Wanted(b)
	}
	return g
}

// xids lists the transactions of the group.
func (g *group) xids() []string {
	set := make(map[string]struct{}, len(g.batches))
	for i, b := range g.batches {
		if g.results[i] == nil {
			set[b.XID] = struct{}{}
		}
	}
	return slices.Sorted(maps.Keys(set))
}

// rows lists the rows that the group wants.
func (g *group) rows() []storage.RowKey {
	set := make(map[storage.RowKey]struct{})
	for i, rows := range g.wanted {
		if g.results[i] == nil {
			for _, row := range rows {
				set[row] = struct{}{}
			}
		}
	}
	g.wantedRows = set
	return slices.Sorted(maps.Keys(set))
}

// decide decides every Batch, in order, and says whether anything is to be
// written. before, tombstones and holders are set.
func (g *group) decide() bool {
	g.after = make(map[string]*record)
	for i, b := range g.batches {
		if g.results[i] == nil {
			g.results[i] = g.decideBatch(b, g.wanted[i])
		}
	}
	return len(g.after) > 0
}

// current is how the transaction stands after the Batches decided so far.
func (g *group) current(x string) *record {
	if r := g.after[x]; r != nil {
		return r
	}
	return g.before[x]
}

// decideBatch decides b.
func (g *group) decideBatch(b *storage.Batch, wanted []storage.RowKey) error {
	r := g.current(b.XID)
	if r != nil && r.damage != nil {
		return fmt.Errorf("%w: %w", storage.ErrUnavailable, r.damage)
	}
	if r == nil || r.Finished() {
		if r != nil {
			return storage.ErrMoved
		}
		if err := g.checkBegin(b); err != nil {
			return err
		}
		r = &record{}
	}
	if b.Contradicts(&r.State) {
		return storage.ErrMoved
	}
	next, err := r.Apply(b)
	if err != nil {
		return err
	}
	for _, row := range wanted {
		if h, held := g.holders[g.classes.of(row)]; held && h.xid != b.XID {
			return &storage.LockHeld{Key: row, Holder: g.lock(h)}
		}
	}
	if err := g.takeIdempotencyKey(b); err != nil {
		return err
	}
	was, is := g.held(&r.State), g.held(&next)
	for row := range was {
		if _, keeps := is[row]; !keeps && g.holders[row].xid == b.XID {
			delete(g.holders, row)
		}
	}
	for _, row := range wanted {
		if row = g.classes.of(row); is[row] != 0 {
			g.holders[row] = holder{xid: b.XID}
		}
	}
	for row, branch := range is {
		if g.holders[row].xid == b.XID {
			g.holders[row] = holder{xid: b.XID, branch: branch}
		}
	}
	g.after[b.XID] = r.successor(next, b, g.micros)
	return nil
}

// checkBegin refuses a Batch for a transaction that does not live, unless it
// begins one under an id of its own.
func (g *group) checkBegin(b *storage.Batch) error {
	if b.Revision != 0 {
		return storage.ErrMoved
	}
	if err := shared.CheckBegin(b); err != nil {
		return err
	}
	if _, ended := g.tombstones[b.Global.ID]; ended {
		return storage.ErrMoved
	}
	return nil
}

// lock describes a holder as it is now.
func (g *group) lock(h holder) storage.Lock {
	lock := storage.Lock{XID: h.xid, BranchID: h.branch, Status: h.status}
	if r := g.current(h.xid); r != nil {
		lock.Status = r.Global.Status
	}
	return lock
}

// successor is the record with the state that batch leads to; clock is the database's.
func (r *record) successor(next storage.State, batch *storage.Batch, clock int64) *record {
	n := &record{State: next, created: r.created, decided: r.decided, outcome: r.outcome, bare: r.bare}
	if batch.Global != nil {
		n.decided, n.outcome = next.Global.Status, outcomeIfRemoved(&next)
	}
	if len(batch.Add) == 0 {
		return n
	}
	n.created = make(map[int64]int64, len(next.Branches))
	last := int64(0)
	for i := range next.Branches {
		b := &next.Branches[i]
		created, known := r.created[b.ID]
		if !known {
			// By the database's clock, as Java's: the nodes' may differ.
			created = max(cmp.Or(clock, b.RegisteredAt*1000), last+1)
		}
		n.created[b.ID] = created
		last = max(last, created)
	}
	return n
}
