package session

import (
	"maps"
	"regexp"
	"strings"
)

// A rollback runs on another connection, so it cannot restore a temporary table. A global transaction may therefore change
// only scratch tables, which hold no rows from before it: tables that it has created, and tables that each commit empties.

// anyOwner stands in Settings.scratchOwners for a table that each commit empties.
const anyOwner = "*"

var (
	// temporaryDefinition captures the name and the rest of a statement that creates a temporary table.
	temporaryDefinition = regexp.MustCompile("(?i)\\bTEMP(?:ORARY)?\\s+TABLE\\s+(?:IF\\s+NOT\\s+EXISTS\\s+)?(?:[^\\s(.]+\\.)?(\"[^\"]+\"|`[^`]+`|[^\\s(;]+)([^;]*)")
	emptiedByCommit     = regexp.MustCompile(`(?i)\bON\s+COMMIT\s+DELETE\b`)
)

// NoteTemporary records the temporary tables that a text creates. It must be called after Watch. xid is the text's global
// transaction, or "".
func (s *Session) NoteTemporary(query, xid string) {
	if !s.settings.mayHaveChanged || !s.settings.hasTemporary {
		return
	}
	for _, match := range temporaryDefinition.FindAllStringSubmatch(query, -1) {
		if s.settings.scratchOwners == nil {
			s.settings.scratchOwners = map[string]string{}
		}
		// Forget the tables of earlier transactions, because a program may choose a new name each time.
		maps.DeleteFunc(s.settings.scratchOwners, func(_, owner string) bool { return owner != xid && owner != anyOwner && xid != "" })
		name := strings.ToLower(strings.Trim(match[1], "\"`[]"))
		switch {
		case emptiedByCommit.MatchString(match[2]):
			s.settings.scratchOwners[name] = anyOwner
		case xid != "":
			s.settings.scratchOwners[name] = xid
		default:
			delete(s.settings.scratchOwners, name)
		}
	}
}

// IsScratch reports whether the global transaction xid may change a temporary table.
func (s *Session) IsScratch(table, xid string) bool {
	owner := s.settings.scratchOwners[strings.ToLower(table)]
	return owner == xid || owner == anyOwner
}
