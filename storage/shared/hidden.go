package shared

import (
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// Seata's tables and keys have one holder for each row, and a coordinator that finishes that holder frees the row. So a
// shared row is locked by a guard, which is no transaction, and its real holders are listed beside it (see Sharers).
//
// Seata's coordinator must not release a shared row when it finishes the branch. So the stored lock key hides that row:
//
//	stock:1;orders:7   becomes   qiao-shared 7  6 1:;stock:;orders:7
//
// The header has Branch.Shared, Branch.Groups, and the offset and primary key of each hidden row. To Seata, it
// is the name of a table without rows.

const (
	hiddenPrefix = "qiao-shared "
	hiddenSuffix = ":;"
)

func hasHeader(b storage.Branch) bool { return strings.HasPrefix(b.LockKey, hiddenPrefix) }

func needsHeader(b storage.Branch) bool { return b.Shares() || hasHeader(b) }

// Holding says how a transaction holds a row in the store.
type Holding uint8

const (
	NotHeld Holding = iota
	// HeldAlone means that the transaction owns the row's lock.
	HeldAlone
	// HeldBehindGuard means that the transaction is among the row's Sharers.
	HeldBehindGuard
)

// Hide returns the stored form of b, whose lock keys must be valid. before is the stored form of its transaction.
// holding gets normalized keys.
//
// A transaction holds a row in only one way. So a row stays with its guard even for an exclusive lock, and a debit after
// an exclusive lock is stored as exclusive.
func Hide(before *storage.State, b *storage.Batch, normalize func(storage.RowKey) storage.RowKey, holding func(storage.RowKey) Holding) *storage.Batch {
	if !slices.ContainsFunc(b.Add, needsHeader) && !slices.ContainsFunc(before.Branches, hasHeader) {
		return b
	}
	exclusive := map[storage.RowKey]bool{}
	for i := range b.Add {
		eachLock(&b.Add[i], func(row storage.RowKey, _ string, offset int) {
			if _, shared := b.Add[i].SharedAt(offset); !shared {
				exclusive[normalize(row)] = true
			}
		})
	}
	hides := func(row storage.RowKey) bool {
		row = normalize(row)
		held := holding(row)
		return held == HeldBehindGuard || held == NotHeld && !exclusive[row]
	}
	stored := *b
	stored.LeadsTo(nil)
	stored.Add = slices.Clone(b.Add)
	for i := range stored.Add {
		hideRows(&stored.Add[i], hides)
	}
	return &stored
}

// eachLock calls f for each row that b locks.
func eachLock(b *storage.Branch, f func(row storage.RowKey, pk string, offset int)) {
	if b.Locked {
		_ = storage.EachRowAt(b.LockKey, func(table, pk string, offset int) error { // The key has been validated.
			f(storage.NewRowKey(b.ResourceID, table, pk), pk, offset)
			return nil
		})
	}
}

func hideRows(b *storage.Branch, hides func(storage.RowKey) bool) {
	header := []string{strconv.Itoa(b.Shared), url.QueryEscape(string(b.Groups))}
	var visible strings.Builder
	copied := 0
	eachLock(b, func(row storage.RowKey, pk string, offset int) {
		if hides(row) {
			header = append(header, strconv.Itoa(offset), url.QueryEscape(pk))
			visible.WriteString(b.LockKey[copied:offset])
			copied = offset + len(pk)
		}
	})
	if copied > 0 || needsHeader(*b) {
		b.LockKey = hiddenPrefix + strings.Join(header, " ") + hiddenSuffix + visible.String() + b.LockKey[copied:]
		b.Shared, b.Groups = 0, ""
	}
}

// revealRows reverses hideRows, and returns the ascending offsets of the hidden rows. A key that only resembles the stored
// form is returned as it is.
func revealRows(stored storage.Branch) (b storage.Branch, offsets []int) {
	if !hasHeader(stored) {
		return stored, nil
	}
	header, visible, found := strings.Cut(stored.LockKey[len(hiddenPrefix):], hiddenSuffix)
	fields := strings.Split(header, " ")
	if !found || len(fields)%2 != 0 {
		return stored, nil
	}
	b = stored
	var key strings.Builder
	for i := 0; i < len(fields); i += 2 {
		number, numberErr := strconv.Atoi(fields[i])
		text, textErr := url.QueryUnescape(fields[i+1])
		gap := number - key.Len()
		switch {
		case numberErr != nil || textErr != nil || gap < 0 || i > 0 && gap > len(visible):
			return stored, nil
		case i == 0:
			b.Shared, b.Groups = number, protocol.LockGroups(text)
		default:
			key.WriteString(visible[:gap] + text)
			visible = visible[gap:]
			offsets = append(offsets, number)
		}
	}
	b.LockKey = key.String() + visible
	return b, offsets
}

// Hides reports whether a transaction in its stored form may hold locks behind guards.
func Hides(s *storage.State) bool {
	return slices.ContainsFunc(s.Branches, func(b storage.Branch) bool { return b.Locked && hasHeader(b) })
}

// Reveal returns the transaction whose stored form is s.
func Reveal(s storage.State) storage.State {
	if slices.ContainsFunc(s.Branches, hasHeader) {
		s.Branches = slices.Clone(s.Branches)
		for i := range s.Branches {
			s.Branches[i], _ = revealRows(s.Branches[i])
		}
	}
	return s
}

// Hidden returns the locks that a transaction holds behind guards, by normalized row. s is its stored form. Each lock stands
// for all branches that hold the row, and names the first one with the strongest mode.
func Hidden(s *storage.State, normalize func(storage.RowKey) storage.RowKey) map[storage.RowKey]storage.Lock {
	var locks map[storage.RowKey]storage.Lock
	for i := range s.Branches {
		if !s.Branches[i].Locked || !hasHeader(s.Branches[i]) {
			continue
		}
		if locks == nil {
			locks = map[storage.RowKey]storage.Lock{}
		}
		b, offsets := revealRows(s.Branches[i])
		eachLock(&b, func(row storage.RowKey, _ string, offset int) {
			if _, hidden := slices.BinarySearch(offsets, offset); !hidden {
				return
			}
			row = normalize(row)
			group, shared := b.SharedAt(offset)
			lock := storage.Lock{XID: s.XID, BranchID: b.ID, Status: s.Global.Status, Shared: shared, Group: group}
			if earlier, held := locks[row]; held {
				lock = Merge(earlier, lock)
			}
			locks[row] = lock
		})
	}
	return locks
}

// Merge returns the lock that stands for two locks of one transaction on one row.
func Merge(earlier, later storage.Lock) storage.Lock {
	switch {
	case earlier.Shared && !later.Shared:
		return later
	case earlier.Shared && earlier.Group != later.Group:
		earlier.Group = storage.SeveralGroups
	}
	return earlier
}
