// Package lockkey has the set of rows that a request names to the coordinator, with the mode of each.
package lockkey

import (
	"iter"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// Set is a set of rows. The zero value is empty, and equal values name the same rows in the same modes.
type Set struct {
	// text is as in "a:1,2;b:1". The rows within its first shared bytes, and those of groups, need only shared locks.
	text   string
	shared int
	groups protocol.LockGroups
}

// Row is a member of a Set.
type Row struct{ Table, Key string }

// Exclusive returns the rows of a text of image.Locks.
func Exclusive(text string) Set { return Set{text: text} }

// Shared is Exclusive for rows that the members of a lock group share.
func Shared(group, text string) Set { return join([]part{{group, text}}, "") }

// Union returns the rows of all sets. A row that is exclusive in one of them is locked exclusively.
func Union(sets ...Set) Set {
	var shared []part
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

// part has the rows that are shared within one lock group.
type part struct{ group, text string }

// join puts the shared rows first, by group, as the protocol wants them.
func join(shared []part, exclusive string) (s Set) {
	add := func(text string) {
		if s.text != "" && text != "" {
			text = ";" + text
		}
		s.text += text
	}
	shared = slices.DeleteFunc(shared, func(p part) bool { return p.text == "" })
	slices.SortStableFunc(shared, func(a, b part) int { return strings.Compare(a.group, b.group) })
	for i, p := range shared {
		add(p.text)
		if p.group == "" {
			s.shared = len(s.text)
		} else if i == len(shared)-1 || shared[i+1].group != p.group {
			s.groups = s.groups.With(len(s.text), p.group)
		}
	}
	add(exclusive)
	return s
}

// split is the inverse of join.
func (s Set) split() (shared []part, exclusive string) {
	shared = []part{{"", s.text[:s.shared]}}
	from := s.shared
	for end, group := range s.groups.All() {
		shared = append(shared, part{group, strings.TrimPrefix(s.text[from:end], ";")})
		from = end
	}
	return shared, strings.TrimPrefix(s.text[from:], ";")
}

// String returns the lock key of a request.
func (s Set) String() string { return s.text }

// SharedBytes returns the request's field Shared.
func (s Set) SharedBytes() int { return s.shared }

// Groups returns the request's field Groups.
func (s Set) Groups() protocol.LockGroups { return s.groups }

// Empty reports whether the set has no rows.
func (s Set) Empty() bool { return s.text == "" }

// HasShared reports whether some rows need only shared locks.
func (s Set) HasShared() bool { return s.shared > 0 || s.groups != "" }

// Rows yields the rows, whatever their modes.
func (s Set) Rows() iter.Seq[Row] {
	return func(yield func(Row) bool) {
		for part := range strings.SplitSeq(s.text, ";") {
			table, keys, ok := strings.Cut(part, ":")
			for key := range strings.SplitSeq(keys, ",") {
				if ok && !yield(Row{table, key}) {
					return
				}
			}
		}
	}
}

// Members returns the rows for lookups.
func (s Set) Members() map[Row]bool {
	members := map[Row]bool{}
	for row := range s.Rows() {
		members[row] = true
	}
	return members
}

// Covers reports whether s names all rows of other.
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

// Filter returns the rows for which keep is true, as exclusive ones.
func (s Set) Filter(keep func(Row) bool) Set {
	var text strings.Builder
	var table string
	for row := range s.Rows() {
		switch {
		case !keep(row):
			continue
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
