package sqlparse

import (
	"errors"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// AddCondition adds a condition to the WHERE clause of a SELECT that uses "?" placeholders. It returns the new query,
// and the index at which the condition's arguments must be inserted into the query's arguments.
func AddCondition(d schema.Dialect, mode Mode, query, condition string) (_ string, position int, _ error) {
	src, err := scanIn(d, mode, query)
	if err != nil {
		return "", 0, err
	}
	from := src.indexOfFrom()
	if from < 0 {
		return "", 0, errors.New("the query has no FROM clause")
	}
	clauses, end := src.findClauses(from)
	where := clauses[sectionWhere]
	// end is the index of the token after the WHERE clause, or after the FROM clause
	// if there is no WHERE. The new arguments follow the placeholders before that
	// point.
	end = max(end, where.to)
	for _, t := range src.tokens[:end] {
		if t.kind == tokenParam {
			position++
		}
	}
	cut := src.tokens[end-1].end
	if where.empty() {
		return query[:cut] + " WHERE " + condition + query[cut:], position, nil
	}
	start := src.tokens[where.from-1].end
	return query[:start] + " (" + query[start:cut] + ") AND " + condition + query[cut:], position, nil
}

// Restrict makes an UPDATE or DELETE of PostgreSQL change only rows that meet a condition. If keepsWhere is false, the
// statement's own WHERE has no effect any more. It stays in the text, because the server needs it to infer the types of its
// placeholders.
func Restrict(d schema.Dialect, statement, condition string, keepsWhere bool) (string, error) {
	src, err := scanIn(d, 0, statement)
	if err != nil {
		return "", err
	}
	clauses, firstClause := src.findClauses(0)
	where := clauses[sectionWhere]
	if where.empty() {
		cut := src.tokens[firstClause-1].end
		return statement[:cut] + " WHERE " + condition + statement[cut:], nil
	}
	start, end := src.tokens[where.from].start, src.tokens[where.to-1].end
	own := "(" + statement[start:end] + ")"
	if !keepsWhere {
		own = "(true OR " + own + ")"
	}
	return statement[:start] + " (" + condition + ") AND " + own + statement[end:], nil
}
