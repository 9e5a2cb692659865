package protocol

import (
	"iter"
	"strconv"
	"strings"
)

// LockGroups assigns the rows that follow a lock key's shared prefix to named groups. Transactions share a row only
// within one group; the prefix itself is the group without a name. The form is "end:name,end:name", where end is the
// offset in the lock key at which the group's rows end. The remaining rows are locked exclusively.
type LockGroups string

// With appends a group. Its name must not be empty or have a comma.
func (g LockGroups) With(end int, name string) LockGroups {
	if g != "" {
		g += ","
	}
	return g + LockGroups(strconv.Itoa(end)+":"+name)
}

// All yields the end and the name of each group, up to the first malformed one.
func (g LockGroups) All() iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for item := range strings.SplitSeq(string(g), ",") {
			number, name, _ := strings.Cut(item, ":")
			if name == "" {
				return
			}
			if end, err := strconv.ParseInt(number, 10, 32); err != nil || !yield(int(end), name) {
				return
			}
		}
	}
}
