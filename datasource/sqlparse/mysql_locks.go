package sqlparse

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// WithLockedTablesNamed rewrites each locking clause beside a JSON_TABLE so that it names the other tables of its SELECT.
// MySQL 8 rejects a clause that would lock the JSON_TABLE too. For example, "FROM stock s, JSON_TABLE(…) j LOCK IN SHARE
// MODE" becomes "FROM stock s, JSON_TABLE(…) j FOR SHARE OF s". If there is no other table, the clause is removed.
func WithLockedTablesNamed(mode Mode, query string) string {
	if !mayHaveJSONTable(query) {
		return query
	}
	s, err := scanDerived(schema.MySQL, mode, query)
	if err != nil {
		return query
	}
	var b strings.Builder
	copiedTo := 0
	for i := range s.tokens {
		lock, end := s.lockAt(i)
		if end == i || s.word(i+2, "OF") || s.tokens[i].start < copiedTo {
			continue
		}
		var from fromItems
		from.add(s, s.tablesBefore(i))
		if !from.hasFunction {
			continue
		}
		b.WriteString(query[copiedTo:s.tokens[i].start])
		copiedTo = s.tokens[end-1].end
		if len(from.qualifiers) > 0 {
			strength := map[LockStrength]string{ForShare: "FOR SHARE", ForUpdate: "FOR UPDATE"}[lock.Strength]
			wait := map[WaitPolicy]string{SkipLocked: " SKIP LOCKED", NoWait: " NOWAIT"}[lock.Wait]
			b.WriteString(strength + " OF " + strings.Join(from.qualifiers, ", ") + wait)
		}
	}
	return b.String() + query[copiedTo:]
}

// mayHaveJSONTable searches for JSON_TABLE in any case, without tokenizing the text.
func mayHaveJSONTable(sql string) bool {
	for {
		before, after, found := strings.Cut(sql, "_")
		if !found {
			return false
		}
		if strings.EqualFold(before[max(len(before)-4, 0):], "JSON") && strings.EqualFold(after[:min(len(after), 5)], "TABLE") {
			return true
		}
		sql = after
	}
}

// tablesBefore returns the list of tables of the SELECT to which the locking clause at token lock belongs.
func (s *source) tablesBefore(lock int) span {
	depth := s.tokens[lock].depth
	tables := span{lock, lock}
	for i := lock - 1; i >= 0 && s.tokens[i].depth >= depth; i-- {
		switch {
		case s.tokens[i].depth > depth || s.isQualifiedOrVariable(i):
		case s.word(i, "SELECT"):
			return span{}
		case s.word(i, "FROM"):
			return span{i + 1, tables.to}
		case s.endsClause(i):
			tables.to = i
		}
	}
	return span{}
}

// fromItems describes the tables in a FROM clause.
type fromItems struct {
	// qualifiers holds the alias or else the name of each table, view and WITH query, as written.
	qualifiers  []string
	hasFunction bool
}

func (f *fromItems) add(s *source, list span) {
	for i := list.from; i < list.to; i = s.find(i, list.to, s.precedesTable) + 1 {
		switch {
		case s.punct(i+1, '(') && !s.punct(i, '('):
			f.hasFunction = f.hasFunction || !s.word(i, "LATERAL")
		case !s.punct(i, '('):
			f.qualifiers = append(f.qualifiers, s.qualifierOfTable(i, list.to))
		case !s.isQuery(s.contents(i)) && !s.word(i+1, "VALUES") && s.tokens[i].depth < maxOutlineDepth:
			f.add(s, s.contents(i))
		}
	}
}

// qualifierOfTable returns the alias of the table whose name begins at token i, or else that name.
func (s *source) qualifierOfTable(i, end int) string {
	name := span{i, i + 1}
	if s.punct(i+1, '.') && i+2 < end {
		name.to += 2
	}
	alias := name.to
	if s.word(alias, "PARTITION") {
		alias = s.contents(alias+1).to + 1
	}
	if s.word(alias, "AS") {
		alias++
	}
	if _, isName := s.name(alias); isName && alias < end && !s.endsJoinedTable(alias) && !s.isOneOf(alias, []string{"USE", "FORCE", "IGNORE"}) {
		return s.text(alias)
	}
	return s.textOf(name.from, name.to)
}
