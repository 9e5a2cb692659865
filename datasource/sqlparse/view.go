package sqlparse

import "github.com/qiao-tx/qiao/datasource/schema"

// View describes a view of a single table. Schema and Table name that base table.
type View struct {
	Schema, Table string
	Columns       []ViewColumn
}

// ViewColumn is a column of a view. Of is the column of the base table that it shows, or "" if the view computes the
// value.
type ViewColumn struct{ Name, Of string }

// ReadView parses the query of a view, in the form in which the database's catalogue prints it. ok is false unless the
// view selects from exactly one table.
func ReadView(d schema.Dialect, query string) (v View, ok bool, err error) {
	src, err := scanIn(d, 0, query)
	if err != nil {
		return v, false, err
	}
	// The select list lies between SELECT, which is token 0, and FROM.
	from := src.indexOfFrom()
	for begin := 1; begin < from; {
		end := begin
		for end < from && !src.isTopLevelPunct(end, ',') {
			end++
		}
		v.Columns = append(v.Columns, src.viewColumn(begin, end))
		begin = end + 1
	}

	at := from + 1
	v.Table, ok = src.name(at)
	if from < 0 || !ok {
		return v, false, nil
	}
	at++
	if src.punct(at, '.') {
		v.Schema = v.Table
		v.Table, ok = src.name(at + 1)
		at += 2
	}
	endsFromClause := func(i int) bool {
		return i >= len(src.tokens) || src.word(i, "WHERE") || src.word(i, "ORDER", "BY")
	}
	return v, ok && (endsFromClause(at) || endsFromClause(at+1)), nil // there may be an alias
}

// viewColumn parses the result column of a view in the tokens [begin, end).
func (s *source) viewColumn(begin, end int) (c ViewColumn) {
	c.Name, _ = s.name(end - 1)
	if end-begin > 2 && s.word(end-2, "AS") {
		end -= 2
	}
	// The view shows a column of the base table only if names and dots alternate, as in schema.table.column.
	for i := begin; i < end; i += 2 {
		if _, isName := s.name(i); !isName {
			return c
		}
		if i+1 < end && !s.punct(i+1, '.') {
			return c
		}
	}
	if (end-begin)%2 == 1 {
		c.Of, _ = s.name(end - 1)
	}
	return c
}
