package coordinator

import (
	"hash/maphash"
	"math"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// splitCommits records the commits of which a query may have seen only a part, which is called a fractured read. For
// example, a transfer debits account 1 in one branch, and credits account 2 in another. A sum in between sees only values
// that will commit, and is wrong all the same.
//
// An entry pairs a row that one branch has changed with a table that another branch has changed. The second branch is
// known only by its table, because it may insert a row that the query would have found. An order that changes stock in one
// branch and a wallet in another therefore disturbs only the queries that join these tables.
type splitCommits struct{ releaseTimes }

// noteCommit must be called before the commit of s releases its rows.
func (c *splitCommits) noteCommit(s *storage.State, clock func() time.Time) {
	if len(s.Branches) < 2 {
		return
	}
	// writers maps each table to the index of the branch that has changed it, or to several.
	const several = -1
	writers := map[string]int{}
	for i := range s.Branches {
		if b := &s.Branches[i]; !ext.LocksOnly(b.ApplicationData) {
			_ = storage.EachRow(b.LockKey, func(table, _ string) error { // The store has accepted the lock key.
				if writer, found := writers[table]; !found {
					writers[table] = i
				} else if writer != i {
					writers[table] = several
				}
				return nil
			})
		}
	}

	rows, pairs := make([]uint64, 0, 16), make([]uint64, 0, 64)
	for i := range s.Branches {
		rows = appendChangedRows(rows[:0], &s.Branches[i])
		for table, writer := range writers {
			if writer == i {
				continue
			}
			if len(pairs)+len(rows) > releasesPerGeneration {
				c.noteAll(clock)
				return
			}
			pairs = appendPairs(pairs, rows, table)
		}
	}
	c.note(pairs, clock)
}

func appendPairs(pairs, rows []uint64, table string) []uint64 {
	hash := maphash.String(dirtySeed, table)
	for _, row := range rows {
		pairs = append(pairs, row^hash)
	}
	return pairs
}

// wholeFor returns the time since the last commit that could fracture a query of the tables that has read the rows. It
// is at least a microsecond.
func (c *splitCommits) wholeFor(rows []uint64, tables []string, clock func() time.Time) time.Duration {
	shortest := time.Duration(math.MaxInt64)
	var pairs []uint64
	for _, table := range tables {
		pairs = appendPairs(pairs[:0], rows, table)
		shortest = min(shortest, c.since(pairs, clock))
	}
	return max(shortest, time.Microsecond)
}
