package sqlparse

import (
	"errors"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// WrittenTables returns the tables that sql changes, as "table" or "schema.table" without quotes. A name may be
// repeated. complete is false if sql may change other tables too, as CALL and MySQL's multi-table updates can. Like
// Writes, it looks only at keywords, so it also handles statements that AT refuses.
func WrittenTables(d schema.Dialect, sql string) (tables []string, complete bool) {
	complete = true
	for _, mode := range modesFor(d, sql) {
		statements, err := Split(d, mode, sql)
		if errors.Is(err, ErrSyntax) && mode != 0 {
			continue // a session in this mode rejects the text
		}
		if err != nil {
			return tables, false
		}
		for _, statement := range statements {
			if !Writes(d, statement) {
				continue
			}
			s, err := scanScript(d, mode, statement)
			if err != nil {
				return tables, false
			}
			found, foundAll := s.writtenTables()
			tables = append(tables, found...)
			complete = complete && foundAll
		}
	}
	return tables, complete
}

// writtenTables does the work of WrittenTables for a single statement that is known to write.
func (s *source) writtenTables() (tables []string, complete bool) {
	if !s.word(0, "WITH") {
		if table, ok := s.writtenTable(0); ok {
			return []string{table}, true
		}
		return nil, false
	}
	complete = true
	for i := range s.tokens {
		if !s.writesAt(i) || s.word(i-1, "DO", "UPDATE") { // an upsert updates the table of its INSERT
			continue
		}
		table, ok := s.writtenTable(i)
		if ok {
			tables = append(tables, table)
		}
		complete = complete && ok
	}
	return tables, complete
}

// TablesWrittenBy returns the names, without schemas, of the tables that a text or a routine's body writes, and the routines
// that it calls. known is false if it may write any table, as dynamic SQL does.
func TablesWrittenBy(d schema.Dialect, text string) (tables []string, calls []Call, known bool) {
	s, err := scanScript(d, 0, text)
	if err != nil {
		return nil, nil, false
	}
	calls = s.calls()
	for i := range s.tokens {
		switch {
		case !s.writesAt(i), s.word(i-1, "KEY", "UPDATE"), s.word(i-1, "DO", "UPDATE"), s.word(i+1, "NOTHING"): // An upsert has one table.
		case s.procedural && s.word(i, "DO", "UPDATE"):
		case s.word(i, "CALL"):
			if procedure, ok := s.relationAt(i + 1); ok { // MySQL needs no parentheses after the name.
				calls = append(calls, Call{Schema: procedure.Schema, Name: procedure.Name})
			}
		default:
			table, ok := s.writtenTable(i)
			if !ok {
				return nil, nil, false
			}
			tables = append(tables, table[strings.LastIndex(table, ".")+1:])
		}
	}
	return tables, calls, true
}

// wordsBeforeTable may stand between the verb of a write and its table.
var wordsBeforeTable = []string{"LOW_PRIORITY", "HIGH_PRIORITY", "IGNORE", "INTO", "FROM", "TABLE", "ONLY"}

// writtenTable returns the table of the write that begins at token verb. ok is true only if the write changes no other
// table.
func (s *source) writtenTable(verb int) (table string, ok bool) {
	at := verb + 1
	if s.word(at, "OR") { // SQLite's INSERT OR REPLACE
		at += 2
	}
	for s.isOneOf(at, wordsBeforeTable) {
		at++
	}
	table, ok = s.name(at)
	if !ok {
		return "", false
	}
	next := at + 1
	for ; s.punct(next, '.'); next += 2 {
		part, ok := s.name(next + 1)
		if !ok {
			return "", false
		}
		table += "." + part
	}
	switch {
	case s.word(verb, "INSERT"), s.word(verb, "REPLACE"), s.word(verb, "MERGE"):
		return table, !s.word(next, "INTO") // If INTO follows, the supposed table was an unknown modifier.
	case s.word(verb, "UPDATE"):
		return table, s.word(next, "SET") || s.word(next, "", "SET") || s.word(next, "AS", "", "SET") // "" matches an alias.
	case s.word(verb, "DELETE"):
		if !s.updatesJoins { // not MySQL
			return table, true
		}
		// In MySQL's DELETE a FROM … and DELETE FROM a, b USING …, the names may be aliases of other tables.
		return table, s.word(at-1, "FROM") && !s.punct(next, ',') && !s.word(next, "USING")
	case s.word(verb, "TRUNCATE"):
		return table, next == len(s.tokens) || s.punct(next, ';')
	}
	return "", false
}
