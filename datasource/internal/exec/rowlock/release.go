package rowlock

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/rm"
)

// A reservation must not keep others from a row that the database would let them have: the application may be waiting
// for them. So it ends if its statement has not matched the row, or was rolled back to a savepoint.

// grant is a reservation that the transaction has.
type grant struct {
	holder string
	keys   lockkey.Set
	// savepoints counts the savepoints that were set before it.
	savepoints int
}

// Grants counts the transaction's grants. The methods below take such a count to name the later ones.
func (l *Locker) Grants() int { return len(l.grants) }

// GrantedSince reports whether there are later grants, and whether they would outlast the call.
func (l *Locker) GrantedSince(first int) bool { return first < len(l.grants) && !l.tx.Implicit() }

// GrantedBeyond reports whether the later grants have rows that matched lacks.
func (l *Locker) GrantedBeyond(first int, matched lockkey.Set) bool {
	return slices.ContainsFunc(l.grants[first:], func(g grant) bool { return !matched.Covers(g.keys) })
}

// Narrow replaces the later grants by one of the matched rows.
func (l *Locker) Narrow(ctx context.Context, first int, matched lockkey.Set) {
	l.replaceGrants(ctx, first, grant{keys: matched, savepoints: l.journal.Savepoints()})
}

// ReleaseSince ends the later grants, whose statements were taken back.
func (l *Locker) ReleaseSince(ctx context.Context, first int) {
	switch {
	case !l.GrantedSince(first):
	case l.waitsUnlocked():
		l.Release()
	default:
		l.replaceGrants(ctx, first)
	}
}

// FollowSavepoint follows Journal.Follow. unlocked means that the database has released the rows since the last savepoint.
func (l *Locker) FollowSavepoint(ctx context.Context, unlocked bool) {
	n := l.journal.Savepoints()
	first := len(l.grants)
	for ; first > 0 && l.grants[first-1].savepoints >= n; first-- {
		l.grants[first-1].savepoints = n
	}
	if unlocked && first < len(l.grants) {
		l.replaceGrants(ctx, first)
	}
}

// replaceGrants ends the grants from first on. The protocol releases all rows of a holder at once, so those that stay
// move to a new holder first. Later statements get yet another, so that each row moves only once.
func (l *Locker) replaceGrants(ctx context.Context, first int, instead ...grant) {
	start := slices.IndexFunc(l.grants, func(g grant) bool { return g.holder == l.grants[first].holder })
	earlier := slices.Clip(l.grants[:start])
	ended := slices.Clip(l.grants[start:])
	kept := slices.Concat(l.grants[start:first], instead)
	l.changeHolder()
	sets := make([]lockkey.Set, len(kept))
	for i, g := range kept {
		kept[i].holder = l.holder()
		sets[i] = g.keys
	}
	if keys := lockkey.Union(sets...); keys.Empty() {
		kept = nil
	} else {
		r := l.reservation(keys, 0)
		r.HoldsLocks = !l.tx.Implicit() // also a first statement keeps its locks in the database now
		_ = l.request(ctx, keys, r)     // without it, the registration decides
	}
	l.grants = append(earlier, kept...)
	l.changeHolder()
	l.releaseHolders(ended)
}

// changeHolder gives later requests a new name, so that a release under the old one cannot overtake them.
func (l *Locker) changeHolder() {
	l.requested = nil
	l.requestKey = ""
}

// Release ends the reservations that no registration has ended.
func (l *Locker) Release() {
	l.releaseHolders(l.grants)
	if l.requested != nil {
		l.releaseHolder(l.requestKey)
		l.changeHolder()
	}
	l.grants = nil
}

// releaseHolders releases the holders of grants, except the current one.
func (l *Locker) releaseHolders(grants []grant) {
	for i, g := range grants {
		if g.holder != l.requestKey && (i == 0 || g.holder != grants[i-1].holder) {
			l.releaseHolder(g.holder)
		}
	}
}

func (l *Locker) releaseHolder(holder string) {
	l.source.Optional.Reserver.ReleaseLocks(context.Background(),
		rm.Reservation{XID: l.queuesAs(), ResourceID: l.source.ResourceID, Holder: holder})
}
