// Package lockkey represents the rows that a lock request sends to the coordinator, and whether each row needs an
// exclusive or a shared global lock.
//
// AT builds a [Set] from the rows that a statement changes or reads, and uses it to reserve rows and to register
// branches. Most rows are exclusive. Shared locks are used for debits of counters:
// changes such as SET n = n - 1, which several transactions may make to one row at
// once (see package counter). Only transactions that name the same lock group may
// share a row.
package lockkey

import (
	"iter"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// Set is an immutable set of rows, each with a lock mode. The zero value is empty. Sets that are equal by == contain
// the same rows in the same modes.
type Set struct {
	// text lists the rows in Seata's lock key format. For example, "a:1,2;b:1" means rows 1 and 2 of table a, and row 1
	// of table b. Shared rows come first, and exclusive rows last.
	text string
	// sharedBytes is the length of the prefix of text that lists the shared rows of the default lock group, "".
	sharedBytes int
	// groups gives the name and the end offset of each further section of shared rows in text.
	groups protocol.LockGroups
}

// Row identifies one row of a Set by its table and key.
type Row struct{ Table, Key string }

// Exclusive returns a set of exclusively locked rows. text has the format of image.Locks.String, such as "a:1,2;b:1".
func Exclusive(text string) Set { return Set{text: text} }

// Shared returns a set of rows that need only shared locks. Transactions can hold a row at the same time if they use
// the same lock group. text has the same format as for Exclusive.
func Shared(group, text string) Set { return join([]sharedPart{{group: group, text: text}}, "") }

// Union returns the rows of all sets. A row that is exclusive in one of them is locked exclusively.
func Union(sets ...Set) Set {
	var shared []sharedPart
	var exclusive []string
	for _, s := range sets {
		parts, rest := s.split()
		shared = append(shared, parts...)
		if rest != "" {
			exclusive = append(exclusive, rest)
		}
	}
	return join(shared, strings.Join(exclusive, ";"))
}

// sharedPart lists the rows that are shared within one lock group.
type sharedPart struct{ group, text string }

// join builds a Set in the order that the protocol requires: the shared rows sorted by lock group, followed by the
// exclusive rows.
func join(shared []sharedPart, exclusive string) (s Set) {
	add := func(text string) {
		if s.text != "" && text != "" {
			text = ";" + text
		}
		s.text += text
	}
	shared = slices.DeleteFunc(shared, func(p sharedPart) bool { return p.text == "" })
	slices.SortStableFunc(shared, func(a, b sharedPart) int { return strings.Compare(a.group, b.group) })
	for i, p := range shared {
		add(p.text)
		lastOfGroup := i == len(shared)-1 || shared[i+1].group != p.group
		if p.group == "" {
			s.sharedBytes = len(s.text)
		} else if lastOfGroup {
			s.groups = s.groups.With(len(s.text), p.group)
		}
	}
	add(exclusive)
	return s
}

// split is the inverse of join.
func (s Set) split() (shared []sharedPart, exclusive string) {
	shared = []sharedPart{{group: "", text: s.text[:s.sharedBytes]}}
	from := s.sharedBytes
	for end, group := range s.groups.All() {
		shared = append(shared, sharedPart{group, strings.TrimPrefix(s.text[from:end], ";")})
		from = end
	}
	return shared, strings.TrimPrefix(s.text[from:], ";")
}

// String returns the rows in the format of a request's lock key, such as "a:1,2;b:1".
func (s Set) String() string { return s.text }

// SharedBytes returns the value for a request's Shared field: the length of the prefix of String that lists the shared
// rows of the default lock group.
func (s Set) SharedBytes() int { return s.sharedBytes }

// Groups returns the value for a request's Groups field, which locates the shared rows of named lock groups in String.
func (s Set) Groups() protocol.LockGroups { return s.groups }

// Empty reports whether the set has no rows.
func (s Set) Empty() bool { return s.text == "" }

// HasShared reports whether some rows need only shared locks.
func (s Set) HasShared() bool { return s.sharedBytes > 0 || s.groups != "" }

// Rows iterates over all rows, regardless of their lock modes.
func (s Set) Rows() iter.Seq[Row] {
	return func(yield func(Row) bool) {
		s.ContainsFunc(func(row Row) bool { return !yield(row) })
	}
}

// ContainsFunc reports whether match returns true for any row. It does not allocate.
func (s Set) ContainsFunc(match func(Row) bool) bool {
	for tableRows := range strings.SplitSeq(s.text, ";") {
		table, keys, ok := strings.Cut(tableRows, ":")
		if !ok {
			continue
		}
		for key := range strings.SplitSeq(keys, ",") {
			if match(Row{table, key}) {
				return true
			}
		}
	}
	return false
}

// Members returns the rows as a map, for membership tests.
func (s Set) Members() map[Row]bool {
	members := map[Row]bool{}
	for row := range s.Rows() {
		members[row] = true
	}
	return members
}

// Covers reports whether s contains all rows of other, regardless of their lock modes.
func (s Set) Covers(other Set) bool {
	if s.text == other.text {
		return true
	}
	members := s.Members()
	for row := range other.Rows() {
		if !members[row] {
			return false
		}
	}
	return true
}

// Filter returns the rows for which keep returns true. All rows of the result are exclusive.
func (s Set) Filter(keep func(Row) bool) Set {
	var text strings.Builder
	var table string
	for row := range s.Rows() {
		if !keep(row) {
			continue
		}
		switch {
		case text.Len() == 0:
			text.WriteString(row.Table + ":")
		case row.Table != table:
			text.WriteString(";" + row.Table + ":")
		default:
			text.WriteString(",")
		}
		text.WriteString(row.Key)
		table = row.Table
	}
	return Exclusive(text.String())
}

// Modes yields each row, and whether it is shared.
func (s Set) Modes() iter.Seq2[Row, bool] {
	return func(yield func(Row, bool) bool) {
		parts, exclusive := s.split()
		for i, p := range append(parts, sharedPart{text: exclusive}) {
			for row := range Exclusive(p.text).Rows() {
				if !yield(row, i < len(parts)) {
					return
				}
			}
		}
	}
}

// Without returns the set without the rows for which drop returns true. Unlike Filter, it keeps the rows' modes.
func (s Set) Without(drop func(row Row, shared bool) bool) Set {
	rest := func(text string, shared bool) string {
		return Exclusive(text).Filter(func(row Row) bool { return !drop(row, shared) }).text
	}
	parts, exclusive := s.split()
	for i, p := range parts {
		parts[i].text = rest(p.text, true /* shared */)
	}
	return join(parts, rest(exclusive, false /* shared */))
}

// Chunks divides the rows into exclusive sets whose keys take about size bytes each.
func (s Set) Chunks(size int) (chunks []Set) {
	if len(s.text) <= size {
		return []Set{Exclusive(s.text)}
	}
	for i := range len(s.text)/size + 1 {
		offset := 0
		chunk := s.Filter(func(row Row) bool {
			offset += len(row.Key) + 1
			return offset/size == i
		})
		if !chunk.Empty() {
			chunks = append(chunks, chunk)
		}
	}
	return chunks
}
