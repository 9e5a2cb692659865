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
}

func (t *tombstones) add(id int64, stone storage.Tombstone) {
	expiresAt := (stone.ExpiresAt + cohortMillis - 1) / cohortMillis * cohortMillis // rounded up

	// Find the last cohort that does not expire later, and insert a new cohort after it if it is not suitable.
	i := len(t.cohorts) - 1
	for i >= 0 && t.cohorts[i].expiresAt > expiresAt {
		i--
	}
	suitable := i >= 0 && t.cohorts[i].expiresAt == expiresAt && t.cohorts[i].count != cohortCap
	if !suitable {
		i++
		t.cohorts = slices.Insert(t.cohorts, i, newCohort(expiresAt))
	}

	if t.cohorts[i].shared {
		t.cohorts[i] = t.cohorts[i].clone()
	}
	t.cohorts[i].add(id, stone.Outcome)
	t.updateHighest(i)
	t.count++
	if t.count > t.cap {
		t.drop(t.oldest())
	}
}

// updateHighest updates cohort.highest, starting at index from, after ids were added to that cohort.
func (t *tombstones) updateHighest(from int) {
	highest := int64(0)
	if from > 0 {
		highest = t.cohorts[from-1].highest
	}
	for _, g := range t.cohorts[from:] {
		highest = max(highest, g.maxID)
		if g.highest >= highest {
			return
		}
		g.highest = highest
	}
}

// find returns the outcome of transaction id, or StatusUnKnown.
func (t *tombstones) find(id int64) protocol.GlobalStatus {
	for i := len(t.cohorts) - 1; i >= 0 && id <= t.cohorts[i].highest; i-- {
		if outcome := t.cohorts[i].find(id); outcome != protocol.StatusUnKnown {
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
		latest := t.cohorts[index].latest
		isOlder := g.latest != latest && storage.LaterID(g.latest, latest) == latest
		if isOlder {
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
	// minID and maxID make most searches unnecessary. Ids grow with time, so a new id is outside the range of all older
	// cohorts.
	minID, maxID int64
	// latest is the most recently issued id in the cohort, regardless of which node issued it (see storage.LaterID).
	latest int64
	// highest is an upper bound of the ids in this cohort and in all cohorts before it, which lets a search stop early.
	// It is not lowered when a cohort is dropped.
	highest  int64
	ids      []int64 // 0 marks a free slot; the length is a power of two
	outcomes []protocol.GlobalStatus
}

const cohortMinSlots = 64

func newCohort(expiresAt int64) *cohort {
	g := &cohort{expiresAt: expiresAt}
	g.alloc(cohortMinSlots)
	return g
}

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
	if g.count == 0 || id < g.minID || id > g.maxID {
		return protocol.StatusUnKnown
	}
	return g.outcomes[g.slot(id)]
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
	if g.count == 0 || id < g.minID {
		g.minID = id
	}
	g.maxID = max(g.maxID, id)
	g.latest = storage.LaterID(g.latest, id)
	g.count++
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
