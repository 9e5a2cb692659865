package memory

import (
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

const (
	// cohortMillis is the granularity of expiry. Tombstones that expire within the same interval of this length are
	// dropped together.
	cohortMillis = 5_000
	// cohortCap limits the tombstones in one cohort, so that growing it or copying it for a snapshot delays a batch by
	// at most a few milliseconds.
	cohortCap = 3 << 16
	// tombstoneCap limits the total number of tombstones. Beyond it, the cohort with the oldest transactions is dropped
	// early.
	tombstoneCap = 4 << 20
)

// tombstones remembers the outcomes of finished transactions by id, so that a late or repeated request still gets the
// right reply.
//
// The tombstones are grouped by expiry time into cohorts, and a cohort is dropped as a whole. So a tombstone stays
// until its ExpiresAt, and up to cohortMillis longer.
type tombstones struct {
	cohorts []*cohort // cohorts is sorted by expiresAt. Among cohorts with the same time, only the last can have room.
	count   int
	cap     int
	filter  *idFilter // for the next cohort
}

// add adds a tombstone. now is the store's clock.
func (t *tombstones) add(id int64, stone storage.Tombstone, now int64) {
	expiresAt := (stone.ExpiresAt + cohortMillis - 1) / cohortMillis * cohortMillis // rounded up

	// Find the last cohort that does not expire later, and insert a new cohort after it if it is not suitable.
	i := len(t.cohorts) - 1
	for i >= 0 && t.cohorts[i].expiresAt > expiresAt {
		i--
	}
	suitable := i >= 0 && t.cohorts[i].expiresAt == expiresAt && t.cohorts[i].count != cohortCap
	if !suitable {
		i++
		t.cohorts = slices.Insert(t.cohorts, i, t.newCohort(expiresAt))
	}

	if t.cohorts[i].shared {
		t.cohorts[i] = t.cohorts[i].clone()
	}
	t.cohorts[i].add(id, stone.Outcome)
	t.cohorts[i].addedAt = now
	t.count++
	if t.count > t.cap {
		t.drop(t.oldest())
	}
}

// newCohort returns an empty cohort, which the caller adds to t.
func (t *tombstones) newCohort(expiresAt int64) *cohort {
	if t.filter == nil || t.filter.full() {
		t.filter = newIDFilter(max(t.count/4, cohortMinSlots))
	}
	g := &cohort{expiresAt: expiresAt, filter: t.filter}
	g.alloc(cohortMinSlots)
	return g
}

// find returns the outcome of transaction id, or StatusUnKnown.
func (t *tombstones) find(id int64) protocol.GlobalStatus {
	var ruledOut *idFilter
	for _, g := range slices.Backward(t.cohorts) {
		if g.filter == ruledOut || !g.filter.mayHave(id) {
			ruledOut = g.filter
			continue
		}
		if outcome := g.find(id); outcome != protocol.StatusUnKnown {
			return outcome
		}
	}
	return protocol.StatusUnKnown
}

func (t *tombstones) expire(now int64) {
	for len(t.cohorts) > 0 && t.cohorts[0].expiresAt <= now {
		t.drop(0)
	}
}

func (t *tombstones) drop(i int) {
	t.count -= t.cohorts[i].count
	t.cohorts = slices.Delete(t.cohorts, i, i+1)
}

// oldest returns the index of the cohort with the oldest transactions. That is not always the cohort that expires
// first: after the retention time has been shortened, the newest tombstones expire first.
func (t *tombstones) oldest() (index int) {
	for i, g := range t.cohorts {
		if g.addedAt < t.cohorts[index].addedAt {
			index = i
		}
	}
	return index
}

// share returns the current cohorts, which the caller may read without the store's mutex. It marks them as shared, so
// that later changes are made to copies.
func (t *tombstones) share() []*cohort {
	cohorts := make([]*cohort, len(t.cohorts))
	copy(cohorts, t.cohorts)
	for _, g := range cohorts {
		g.shared = true
	}
	return cohorts
}

// cohort holds tombstones that expire together, as a hash table from transaction id to outcome. The table uses open
// addressing with linear probing and is between 3/8 and 3/4 full, so an entry takes 12 to 24 bytes. (A Go map would pad
// the outcome to eight bytes.)
type cohort struct {
	expiresAt int64
	shared    bool // a snapshot reads it, so copy it before a change
	count     int
	addedAt   int64     // the store's clock when the latest tombstone was added, or later
	filter    *idFilter // has all ids of the cohort; a snapshot does not read it
	ids       []int64   // 0 marks a free slot; the length is a power of two
	outcomes  []protocol.GlobalStatus
}

const cohortMinSlots = 64

func (g *cohort) alloc(slots int) {
	g.ids = make([]int64, slots)
	g.outcomes = make([]protocol.GlobalStatus, slots)
}

// slot returns the index of the slot that holds id, or of the free slot where id belongs.
func (g *cohort) slot(id int64) int {
	mask := len(g.ids) - 1
	i := int(hashID(id)>>32) & mask
	for g.ids[i] != 0 && g.ids[i] != id {
		i = (i + 1) & mask
	}
	return i
}

func (g *cohort) find(id int64) protocol.GlobalStatus {
	if i := g.slot(id); g.ids[i] != 0 {
		return g.outcomes[i]
	}
	return protocol.StatusUnKnown
}

func (g *cohort) add(id int64, outcome protocol.GlobalStatus) {
	if (g.count+1)*4 > len(g.ids)*3 { // Grow the table before it is more than 3/4 full.
		old := *g
		g.alloc(2 * len(old.ids))
		for i, id := range old.ids {
			if id != 0 {
				g.set(id, old.outcomes[i])
			}
		}
	}
	g.count++
	g.filter.add(id)
	g.set(id, outcome)
}

func (g *cohort) set(id int64, outcome protocol.GlobalStatus) {
	i := g.slot(id)
	g.ids[i] = id
	g.outcomes[i] = outcome
}

func (g *cohort) clone() *cohort {
	c := *g
	c.shared = false
	c.ids = append([]int64(nil), g.ids...)
	c.outcomes = append([]protocol.GlobalStatus(nil), g.outcomes...)
	return &c
}

// hashID mixes all bits of a transaction id, because many ids have the same low bits.
func hashID(id int64) uint64 {
	x := uint64(id)
	x ^= x >> 32
	return x * 0x9E3779B97F4A7C15 // Fibonacci hashing: 2^64 divided by the golden ratio.
}
