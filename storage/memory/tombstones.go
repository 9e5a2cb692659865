package memory

import (
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

const (
	// cohortMillis is the time whose tombstones expire together.
	cohortMillis = 5_000
	// cohortCap caps the tombstones of one cohort, so that neither growing it nor
	// copying it for a snapshot delays a batch by more than a few milliseconds.
	cohortCap = 3 << 16
	// tombstoneCap caps all tombstones; beyond it the cohort with the oldest transactions
	// goes early.
	tombstoneCap = 4 << 20
)

// tombstones remembers how finished transactions ended, by transaction id, in
// cohorts by the time they expire. A tombstone stays until its ExpiresAt and up
// to cohortMillis longer.
type tombstones struct {
	cohorts []*cohort // by expiresAt; full ones before the open one of the same time
	count   int
	cap     int
}

func (t *tombstones) add(id int64, stone storage.Tombstone) {
	expiresAt := (stone.ExpiresAt + cohortMillis - 1) / cohortMillis * cohortMillis
	i := len(t.cohorts)
	for i > 0 && t.cohorts[i-1].expiresAt > expiresAt {
		i--
	}
	if i == 0 || t.cohorts[i-1].expiresAt != expiresAt || t.cohorts[i-1].count == cohortCap {
		t.cohorts = append(t.cohorts, nil)
		copy(t.cohorts[i+1:], t.cohorts[i:])
		t.cohorts[i] = newCohort(expiresAt)
		i++
	}
	if t.cohorts[i-1].shared {
		t.cohorts[i-1] = t.cohorts[i-1].clone()
	}
	t.cohorts[i-1].add(id, stone.Outcome)
	t.raise(i - 1)
	t.count++
	if t.count > t.cap {
		t.drop(t.oldest())
	}
}

// raise keeps cohort.highest true after the ids of a cohort have changed.
func (t *tombstones) raise(from int) {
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

// oldest is the cohort with the oldest transactions. It is not always the one that expires first: since outcomes are kept for a
// shorter time, the latest ones do.
func (t *tombstones) oldest() (first int) {
	for i, g := range t.cohorts {
		if latest := t.cohorts[first].latest; g.latest != latest && storage.LaterID(g.latest, latest) == latest {
			first = i
		}
	}
	return first
}

// share returns the cohorts as they are; later changes are made to copies.
func (t *tombstones) share() []*cohort {
	cohorts := make([]*cohort, len(t.cohorts))
	copy(cohorts, t.cohorts)
	for _, g := range cohorts {
		g.shared = true
	}
	return cohorts
}

// cohort is a hash table from transaction id to outcome: open addressing with
// linear probing, between 3/8 and 3/4 full, so 12 to 24 bytes an entry. (A Go
// map pads the outcome to eight bytes.)
type cohort struct {
	expiresAt int64
	shared    bool // a snapshot reads it: copy before the next change
	count     int
	// minID and maxID spare nearly every search: ids grow with time, so a new
	// one is in none of the older cohorts.
	minID, maxID int64
	// latest is the id that was given last, whichever node made it.
	latest int64
	// highest is the highest id of this cohort and all before it, and maybe of some that are gone.
	highest  int64
	ids      []int64 // 0 is a free slot; a power of two of them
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

// slot is where id is, or the free slot where it belongs.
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
	if (g.count+1)*4 > len(g.ids)*3 {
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
	g.maxID, g.latest = max(g.maxID, id), storage.LaterID(g.latest, id)
	g.count++
	g.set(id, outcome)
}

func (g *cohort) set(id int64, outcome protocol.GlobalStatus) {
	i := g.slot(id)
	g.ids[i], g.outcomes[i] = id, outcome
}

func (g *cohort) clone() *cohort {
	c := *g
	c.shared = false
	c.ids = append([]int64(nil), g.ids...)
	c.outcomes = append([]protocol.GlobalStatus(nil), g.outcomes...)
	return &c
}

// hashID makes all bits of a transaction id count: their low bits alone are
// often equal.
func hashID(id int64) uint64 {
	x := uint64(id)
	x ^= x >> 32
	return x * 0x9E3779B97F4A7C15
}
