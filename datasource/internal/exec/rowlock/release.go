package rowlock

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/rm"
)

// A reservation is a writer's place in the coordinator's queue for some rows. Once
// it is granted, other transactions wait for those rows. Each reservation is made
// under a holder name, which is the local transaction's current request key. The
// registration of the branch ends the reservations under that key.
//
// This file releases reservations early. A reservation must not keep other
// transactions from a row that the database would let them have, because the
// application may be waiting for these transactions. So a reservation ends if its
// statement has not matched the row, or was rolled back to a savepoint.

// grant is a reservation that the coordinator has granted to the transaction.
type grant struct {
	// holder is the request key under which the rows were reserved.
	holder string
	keys   lockkey.Set
	// savepoints is the number of the application's savepoints that were set before the grant.
	savepoints int
}

// Grants returns the number of the transaction's grants. Pass it as first to the methods below, to select the grants
// made after this call.
func (l *Locker) Grants() int { return len(l.grants) }

// GrantedSince reports whether there are grants from index first on that may need releasing. It is always false for an
// implicit transaction, whose grants end with the call anyway.
func (l *Locker) GrantedSince(first int) bool { return first < len(l.grants) && !l.tx.Implicit() }

// GrantedBeyond reports whether the grants from index first on include rows that are not in matched.
func (l *Locker) GrantedBeyond(first int, matched lockkey.Set) bool {
	return slices.ContainsFunc(l.grants[first:], func(g grant) bool { return !matched.Covers(g.keys) })
}

// Narrow replaces the grants from index first on with a single grant for the matched rows.
func (l *Locker) Narrow(ctx context.Context, first int, matched lockkey.Set) {
	l.replaceGrants(ctx, first, grant{keys: matched, savepoints: l.journal.Savepoints()})
}

// ReleaseSince releases the grants from index first on, after their statements were undone.
func (l *Locker) ReleaseSince(ctx context.Context, first int) {
	if !l.GrantedSince(first) {
		return
	}
	// A transaction that can still restart has no earlier statements whose grants it
	// must keep.
	if l.waitsUnlocked() {
		l.Release()
		return
	}
	l.replaceGrants(ctx, first)
}

// FollowSavepoint updates the grants after a savepoint statement. Call it after Journal.Follow. unlocked is true if the
// database has released the row locks taken since the last savepoint. The grants made since then are released too in
// that case.
func (l *Locker) FollowSavepoint(ctx context.Context, unlocked bool) {
	// Find the grants that were made after the latest remaining savepoint. That savepoint now encloses them directly.
	savepoints := l.journal.Savepoints()
	first := len(l.grants)
	for first > 0 && l.grants[first-1].savepoints >= savepoints {
		first--
		l.grants[first].savepoints = savepoints
	}
	if unlocked && first < len(l.grants) {
		l.replaceGrants(ctx, first)
	}
}

// replaceGrants releases the grants from index first on, and adds the replacements in their place.
//
// The protocol can only release all rows of a holder at once. So the rows to keep are first reserved under a new holder
// name. Later statements get yet another name, so that each row is moved only once.
func (l *Locker) replaceGrants(ctx context.Context, first int, replacements ...grant) {
	// The holder of the first released grant may have earlier grants too. These end with it, and must be reserved
	// again.
	holderStart := slices.IndexFunc(l.grants, func(g grant) bool { return g.holder == l.grants[first].holder })
	unaffected := slices.Clip(l.grants[:holderStart])
	ended := slices.Clip(l.grants[holderStart:])
	kept := slices.Concat(l.grants[holderStart:first], replacements)

	l.resetRequestKey()
	sets := make([]lockkey.Set, len(kept))
	for i, g := range kept {
		kept[i].holder = l.ensureRequestKey()
		sets[i] = g.keys
	}
	if keys := lockkey.Union(sets...); keys.Empty() {
		kept = nil
	} else {
		r := l.newReservation(keys, 0 /* wait */)
		r.HoldsLocks = !l.tx.Implicit()     // even a first statement keeps its database locks at this point
		_ = l.sendReservation(ctx, keys, r) // on failure, the registration still detects conflicts
	}
	l.grants = append(unaffected, kept...)

	l.resetRequestKey()
	l.releaseHolders(ended)
}

// resetRequestKey makes later requests use a new request key. A delayed release under the old key then cannot cancel them.
func (l *Locker) resetRequestKey() {
	l.requested = nil
	l.requestKey = ""
}

// Release releases all of the transaction's reservations, except for any that its registration has already ended.
func (l *Locker) Release() {
	l.releaseHolders(l.grants)
	if l.requested != nil {
		l.releaseHolder(l.requestKey)
		l.resetRequestKey()
	}
	l.grants = nil
}

// releaseHolders releases the reservations of each holder name in grants, except for the current request key.
func (l *Locker) releaseHolders(grants []grant) {
	for i, g := range grants {
		firstOfHolder := i == 0 || g.holder != grants[i-1].holder // the grants of one holder are adjacent
		if firstOfHolder && g.holder != l.requestKey {
			l.releaseHolder(g.holder)
		}
	}
}

func (l *Locker) releaseHolder(holder string) {
	l.source.Optional.Reserver.ReleaseLocks(context.Background(),
		rm.Reservation{XID: l.reservationXID(), ResourceID: l.source.ResourceID, Holder: holder})
}
