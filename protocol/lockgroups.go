package protocol

import (
	"iter"
	"strconv"
	"strings"
)

// LockGroups divides the rows of a branch's lock key into named lock groups. A lock
// key is the text that lists the branch's rows, such as "stock:1,2;orders:7".
// Several transactions can hold a shared lock on the same row, but only if they lock
// it in the same group. For example, transactions that all subtract from the column
// stock.n use one group, and need not wait for each other.
//
// A lock key lists its rows in three sections. The shared prefix comes first, and forms the group without a name. The
// rows of the named groups follow. All remaining rows are locked exclusively.
//
// The format is "end:name,end:name", where end is the offset in the lock key at which the group's rows end. For
// example, "20:a,35:b" puts the rows from the end of the shared prefix to offset 20 into group a, and the rows from
// there to offset 35 into group b.
type LockGroups string

// With returns g with another group appended. The name must not be empty or contain a comma.
func (g LockGroups) With(end int, name string) LockGroups {
	if g != "" {
		g += ","
	}
	return g + LockGroups(strconv.Itoa(end)+":"+name)
}

// All yields the end offset and the name of each group. It stops at the first malformed entry.
func (g LockGroups) All() iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for item := range strings.SplitSeq(string(g), ",") {
			number, name, _ := strings.Cut(item, ":")
			if name == "" {
				return
			}
			end, err := strconv.ParseInt(number, 10, 32)
			if err != nil {
				return
			}
			if !yield(int(end), name) {
				return
			}
		}
	}
}
