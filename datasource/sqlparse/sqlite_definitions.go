package sqlparse

import "github.com/qiao-tx/qiao/datasource/schema"

// This file reads the CREATE statements in SQLite's catalogue.

// QueryOfView returns the query of a CREATE VIEW. If a list of names replaces those of the query's columns, it returns a
// query that does the same. The result is "" if the text is no such statement.
func QueryOfView(create string) string {
	t, err := TreeOf(schema.SQLite, 0, create)
	if err != nil {
		return ""
	}
	s := t.src
	end := len(s.tokens)
	as := t.find(span{0, end}, func(i int) bool { return s.word(i, "AS") })
	if as+1 >= end {
		return ""
	}
	query := s.textOf(as+1, end)
	if names := t.find(span{0, as}, func(i int) bool { return s.punct(i, '(') }); names < as {
		return `WITH "qiao:view" ` + s.textOf(names, as) + " AS (" + query + `) SELECT * FROM "qiao:view"`
	}
	return query
}

// IndexedExpression returns the n-th column or expression of a CREATE INDEX, counted from 0, or "" if there is none.
func IndexedExpression(create string, n int) string {
	t, err := TreeOf(schema.SQLite, 0, create)
	if err != nil {
		return ""
	}
	end := len(t.src.tokens)
	open := t.find(span{0, end}, func(i int) bool { return t.src.punct(i, '(') })
	if open == end {
		return ""
	}
	items := t.expressions(t.inside(open))
	if n >= len(items) {
		return ""
	}
	key, _, _ := items[n].SortKey()
	return key.Text()
}

// IndexCondition returns the WHERE condition of a CREATE INDEX, or the whole text if it finds none.
func IndexCondition(create string) string {
	t, err := TreeOf(schema.SQLite, 0, create)
	if err != nil {
		return create
	}
	end := len(t.src.tokens)
	if where := t.find(span{0, end}, func(i int) bool { return t.src.word(i, "WHERE") }); where+1 < end {
		return t.src.textOf(where+1, end)
	}
	return create
}
