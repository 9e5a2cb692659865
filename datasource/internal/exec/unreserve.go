package exec

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/rm"
)

// A reservation must not keep others from a row that the database would let them have: the application may be waiting
// for them. So it ends if its statement has not matched the row, or was rolled back to a savepoint.

// grant is a reservation that the transaction has.
type grant struct {
	holder string
	keys   lockKey
	// savepoints counts the savepoints that were set before it.
	savepoints int
}

// releaseUnmatched follows a statement that has made the grants from first on.
func (l *locker) releaseUnmatched(ctx context.Context, s *step, first int) {
	if first >= len(l.grants) || l.tx.implicit {
		return
	}
	matched := s.matched()
	if !slices.ContainsFunc(l.grants[first:], func(g grant) bool { return !matched.covers(g.keys) }) {
		return
	}
	if s.tx.locksGaps(ctx) {
		return // the queue keeps two inserts there from a deadlock
	}
	l.replaceGrants(ctx, first, grant{keys: matched, savepoints: len(s.journal.savepoints)})
}

// matched names the rows that the statement has locked in the database.
func (s *step) matched() lockKey {
	if !plan.Writes(s.Statement) {
		return s.lockedByRead
	}
	if !s.tx.used || s.Strategy == plan.CheckThenRun {
		return s.journal.lockKey()
	}
	locks := s.journal.source.EmptyLocks
	for _, c := range s.journal.recent {
		_, _ = locks.Add(c.Table, c.Before), locks.Add(c.Table, c.After) // the journal has accepted these rows
	}
	return s.lockKey(&locks)
}

// followSavepoint follows a statement that has left n savepoints, and has unlocked the rows since the last one or not.
func (l *locker) followSavepoint(ctx context.Context, n int, unlocked bool) {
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
func (l *locker) replaceGrants(ctx context.Context, first int, instead ...grant) {
	start := slices.IndexFunc(l.grants, func(g grant) bool { return g.holder == l.grants[first].holder })
	ended, kept := l.grants[start:], slices.Concat(l.grants[start:first], instead)
	earlier := slices.Clip(l.grants[:start])
	l.grants, l.reserved, l.key = nil, nil, ""
	defer func(used bool) { l.tx.used = used }(l.tx.used)
	l.tx.used = true // it keeps its locks in the database
	var shared []groupKey
	var exclusive []string
	for i, g := range kept {
		kept[i].holder = l.holder()
		parts, rest := g.keys.split()
		shared = append(shared, parts...)
		exclusive = slices.AppendSeq(exclusive, tablesOf(rest))
	}
	if keys := keyOf(shared, strings.Join(exclusive, ";")); keys.text == "" {
		kept = nil
	} else {
		_ = l.reserve(ctx, keys, 0) // without it, the registration decides
	}
	l.grants, l.reserved, l.key = append(earlier, kept...), nil, ""
	l.releaseHolders(ended)
}

// release ends the reservations that no registration has ended.
func (l *locker) release() {
	l.releaseHolders(l.grants)
	if l.reserved != nil {
		l.releaseHolder(l.key)
		l.reserved, l.key = nil, "" // so that the release cannot overtake a later reservation
	}
	l.grants = nil
}

// releaseHolders releases the holders of grants, except the current one.
func (l *locker) releaseHolders(grants []grant) {
	for i, g := range grants {
		if g.holder != l.key && (i == 0 || g.holder != grants[i-1].holder) {
			l.releaseHolder(g.holder)
		}
	}
}

func (l *locker) releaseHolder(holder string) {
	l.source.Optional.Reserver.ReleaseLocks(context.Background(),
		rm.Reservation{XID: l.queuesAs(), ResourceID: l.source.ResourceID, Holder: holder})
}

// covers reports whether k names all rows of other.
func (k lockKey) covers(other lockKey) bool {
	if k.text == other.text {
		return true
	}
	rows := k.rows()
	for row := range other.rows() {
		if !rows[row] {
			return false
		}
	}
	return true
}

func (k lockKey) rows() map[string]bool {
	rows := map[string]bool{}
	for part := range tablesOf(k.text) {
		table, keys, _ := strings.Cut(part, ":")
		for key := range strings.SplitSeq(keys, ",") {
			rows[table+":"+key] = true
		}
	}
	return rows
}

// tablesOf splits the text of a lock key into the parts of its tables.
func tablesOf(text string) iter.Seq[string] {
	return strings.FieldsFuncSeq(text, func(c rune) bool { return c == ';' })
}
