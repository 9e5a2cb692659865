package exec

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/protocol"
)

// lockKey names rows to the coordinator. Those within its first shared bytes, and those of groups, need only shared locks.
type lockKey struct {
	text   string
	shared int
	groups protocol.LockGroups
}

// groupKey is the part of a lock key whose rows are shared within one group.
type groupKey struct{ group, text string }

// keyOf puts the shared rows first, by group. A row that is also among the exclusive ones is locked exclusively.
func keyOf(shared []groupKey, exclusive string) (k lockKey) {
	add := func(text string) {
		if k.text != "" && text != "" {
			text = ";" + text
		}
		k.text += text
	}
	shared = slices.DeleteFunc(shared, func(part groupKey) bool { return part.text == "" })
	slices.SortStableFunc(shared, func(a, b groupKey) int { return strings.Compare(a.group, b.group) })
	for i, part := range shared {
		if add(part.text); part.group == "" {
			k.shared = len(k.text)
		} else if i == len(shared)-1 || shared[i+1].group != part.group {
			k.groups = k.groups.With(len(k.text), part.group)
		}
	}
	add(exclusive)
	return k
}

// split is the inverse of keyOf.
func (k lockKey) split() (shared []groupKey, exclusive string) {
	shared, from := []groupKey{{"", k.text[:k.shared]}}, k.shared
	for end, group := range k.groups.All() {
		shared, from = append(shared, groupKey{group, strings.TrimPrefix(k.text[from:end], ";")}), end
	}
	return shared, strings.TrimPrefix(k.text[from:], ";")
}

// lockKey names all rows that the transaction has changed.
func (j *journal) lockKey() lockKey {
	var shared []groupKey
	for group, rows := range j.shared {
		shared = append(shared, groupKey{group, rows.String()})
	}
	return keyOf(shared, j.locks.String())
}

// lockKey names rows in the mode that the statement is expected to need.
func (s *step) lockKey(rows *image.Locks) lockKey {
	if s.journal.shares || s.expectsMiss {
		return keyOf([]groupKey{{counter.Group(s.Targets[0].Table), rows.String()}}, "")
	}
	return lockKey{text: rows.String()}
}

// predictMiss lets a threshold update of known rows take its turn as a debit would, unless it is seen to match. Rows that
// the transaction has locked in the database anyway are not worth the look.
func (s *step) predictMiss(ctx context.Context, rows *image.Locks) (err error) {
	if rows.Empty() || !s.Threshold() || !s.mayShare(ctx) {
		return nil
	}
	matches := s.journal.source.EmptyLocks
	if !s.journal.lockKey().covers(s.lockKey(rows)) {
		err = peek(ctx, s, &matches)
	}
	s.expectsMiss = matches.Empty()
	return err
}

// queueIfMatched gets the exclusive turn for the rows that a threshold update has changed after all.
func (l *locker) queueIfMatched(ctx context.Context, s *step) error {
	s.expectsMiss = false
	if !l.queues || l.canLetGo() { // then it reserves all its rows next
		return nil
	}
	if keys := s.matched(); keys.text != "" {
		l.atThreshold = true
		defer func() { l.atThreshold = false }()
		return l.queue(ctx, keys)
	}
	return nil
}

// mayShare reports whether a debit takes shared locks. It is undone by its amount under either kind.
func (s *step) mayShare(ctx context.Context) bool {
	return (s.tx.implicit || time.Now().UnixNano() >= s.journal.source.exclusiveUntil.Load()) && s.coordinatorShares(ctx)
}

func (s *step) coordinatorShares(ctx context.Context) bool {
	c := s.journal.source.Optional.Sharer
	return c != nil && c.SharesLocks(ctx)
}

// exclusiveFor is how long explicit transactions do without shared locks after suspendSharing.
const exclusiveFor = time.Minute

// suspendSharing is for a transaction that has waited in vain while it had a counter locked in the database. A rollback
// that holds the awaited row may need that counter. Ordinary locks put such transactions in a row instead.
func (s *Source) suspendSharing(cause error) {
	if now := time.Now(); s.exclusiveUntil.Swap(now.Add(exclusiveFor).UnixNano()) < now.UnixNano() {
		s.Log.Warn("a local transaction waited for a row after a debit, so debits in local transactions take ordinary locks "+
			"for a minute; make the debit the last update of its transaction", "err", cause)
	}
}
