package storage

import (
	"fmt"
	"strings"
)

// Group records that a cluster of coordinators serves a transaction group, the name under which Seata's clients look up
// their coordinator. It corresponds to a row of Seata's vgroup_table.
//
// A Group is stored as a [Note], one of the store's small key-value records, with
// all three fields in its key. The note's value is only a placeholder, because an
// empty value would delete the note.
type Group struct {
	Name      string
	Namespace string
	Cluster   string
}

const groupSeparator = "\x00"

// Note returns the note that stores g.
func (g Group) Note() Note {
	return Note{Kind: NoteGroup, Key: g.Name + groupSeparator + g.Namespace + groupSeparator + g.Cluster, Value: "+"}
}

// Gone returns the note that deletes g.
func (g Group) Gone() Note {
	n := g.Note()
	n.Value = ""
	return n
}

// ParseGroup decodes a note from [Group.Note] or [Group.Gone]. An error wraps ErrBadNote.
func ParseGroup(n Note) (Group, error) {
	parts := strings.Split(n.Key, groupSeparator)
	if n.Kind != NoteGroup || len(parts) != 3 || parts[0] == "" {
		return Group{}, fmt.Errorf("%w: %q of kind %q names no transaction group", ErrBadNote, n.Key, n.Kind)
	}
	return Group{Name: parts[0], Namespace: parts[1], Cluster: parts[2]}, nil
}
