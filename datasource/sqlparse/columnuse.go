package sqlparse

import (
	"slices"
	"strings"
)

// columnUse records which columns a statement reads, and how it assigns columns. AT uses it to detect lost updates: it
// must know which values the application has seen, and which writes replace a value. All names are in lower case.
type columnUse struct {
	// names holds all identifiers of the statement.
	names map[string]bool
	// selected holds the identifiers in the statement's select lists.
	selected map[string]bool
	// wholeRows holds the tables whose columns are all selected, as by t.*. The key "" stands for every table.
	wholeRows   map[string]bool
	assignments []assignment
}

// assignment is one "column = expression" of an UPDATE or an upsert.
type assignment struct {
	column string
	// buildsOn has an entry for each operand that has the same name as the assigned
	// column, and from which the new value is derived. The entry is the operand's
	// qualifier, or "" if it has none. For n = t.n + 1, it is ["t"].
	buildsOn []string
	// coalesceArgument is the first argument if the expression is COALESCE(value, column).
	coalesceArgument Value
	// fromClock is true if the value is the current time.
	fromClock bool
	// usesItself is true if the expression mentions the column in any way.
	usesItself bool
}

// MayRead reports whether the statement may use a column in any way. qualifier is the name or alias by which the
// statement refers to the column's table.
func (u *columnUse) MayRead(qualifier, column string) bool {
	return u.Returns(qualifier, column) || u.names[strings.ToLower(column)]
}

// Returns reports whether the statement may return a column's value. Unlike MayRead, it ignores columns that are used
// only to filter or sort.
func (u *columnUse) Returns(qualifier, column string) bool {
	return u.wholeRows[""] || u.wholeRows[strings.ToLower(qualifier)] || u.selected[strings.ToLower(column)]
}

// KeptColumns returns the columns that a partial update leaves unchanged, as n = COALESCE(?, n) does when the argument
// is NULL.
func (u *columnUse) KeptColumns(isNull func(Value) bool) (kept []string) {
	for i, a := range u.assignments {
		if a.coalesceArgument.Kind == 0 || !isNull(a.coalesceArgument) { // Kind is 0 if the assignment is not a COALESCE.
			continue
		}
		sameColumn := func(other assignment) bool { return other.column == a.column }
		assignedElsewhere := slices.ContainsFunc(u.assignments[:i], sameColumn) || slices.ContainsFunc(u.assignments[i+1:], sameColumn)
		if !assignedElsewhere {
			kept = append(kept, a.column)
		}
	}
	return kept
}

// IsRelative reports whether the database computes the column's new value from its current value, as in n = n - ?, or
// from the clock. Such an assignment cannot cause a lost update. If it is unclear, as for n = COALESCE(?, n),
// IsRelative returns false.
func (u *columnUse) IsRelative(qualifier, column string) bool {
	assigned := false
	for _, a := range u.assignments {
		if !strings.EqualFold(a.column, column) {
			continue
		}
		if !slices.Contains(a.buildsOn, "") && !slices.Contains(a.buildsOn, strings.ToLower(qualifier)) {
			return false
		}
		assigned = true
	}
	return assigned
}

// IsFromClock reports whether the statement sets the column to the current time.
func (u *columnUse) IsFromClock(column string) bool {
	return slices.ContainsFunc(u.assignments, func(a assignment) bool { return a.fromClock && strings.EqualFold(a.column, column) })
}

// UsesItself reports whether the statement sets the column to an expression that mentions it.
func (u *columnUse) UsesItself(column string) bool {
	return slices.ContainsFunc(u.assignments, func(a assignment) bool { return a.usesItself && strings.EqualFold(a.column, column) })
}

func (s *source) lowerName(i int) string {
	name, _ := s.name(i)
	return strings.ToLower(name)
}

// findColumnUse computes the columnUse of the statement. blocks lists its SELECTs that read tables.
func (s *source) findColumnUse(blocks []selectBlock) columnUse {
	u := columnUse{names: map[string]bool{}, selected: map[string]bool{}, wholeRows: map[string]bool{}}
	for i := range s.tokens {
		isSetOfUpdate := s.word(i, "SET") && u.names["update"] && !s.word(i-1, "CHARACTER") // u.names holds only the earlier tokens so far.
		if isSetOfUpdate || s.word(i-2, "DUPLICATE", "KEY", "UPDATE") {
			u.assignments = append(u.assignments, s.assignmentsAfter(i)...)
		}
		u.names[s.lowerName(i)] = true
	}
	for _, b := range blocks {
		for i := b.whole.from; i < b.fromAndWhere.from; i++ { // the select list
			name := s.lowerName(i)
			switch {
			case s.punct(i, '*') && s.punct(i-1, '.'):
				u.wholeRows[s.lowerName(i-2)] = true
			case s.punct(i, '*') && (s.punct(i+1, ',') || i+1 == b.fromAndWhere.from):
				u.wholeRows[""] = true
			case name != "" && !s.punct(i+1, '.'):
				u.selected[name] = true
				u.wholeRows[name] = true // it may be a table, as in row_to_json(account)
			}
		}
		for i := b.fromAndWhere.from; i < b.fromAndWhere.to; i++ {
			name := s.lowerName(i)
			if name != "" && s.punct(i-1, '(') && s.punct(i+1, ')') {
				// Likewise, a function's argument in FROM may be a table.
				u.wholeRows[name] = true
			}
		}
	}
	return u
}

// assignmentsAfter parses the list of assignments that follows the token at index keyword.
func (s *source) assignmentsAfter(keyword int) (all []assignment) {
	list := span{keyword + 1, s.restOfGroup(keyword).to}
	// End the list at the next clause. A WHEN inside a CASE expression does not begin a clause.
	openCases := 0
	for i := list.from; i < list.to; i++ {
		switch {
		case s.tokens[i].depth != s.tokens[keyword].depth:
		case s.isKeywordIn(i, " CASE "):
			openCases++
		case s.isKeywordIn(i, " END ") && openCases > 0:
			openCases--
		case openCases == 0 && s.isKeywordIn(i, " FROM WHERE WHEN RETURNING ORDER LIMIT ON "):
			list.to = i
		}
	}
	w := walker{source: s}
	for _, item := range w.splitAt(list, ',') {
		equals := w.splitAt(item, '=')[0].to
		all = append(all, w.assignmentOf(s.lowerName(equals-1), span{equals + 1, item.to}))
	}
	return all
}

// assignmentOf analyses the assignment of the expression value to column.
func (w *walker) assignmentOf(column string, value span) assignment {
	a := assignment{column: column}
	if column == "" || value.from >= value.to {
		return a
	}
	if w.isKeywordIn(value.from, " NOW CURRENT_TIMESTAMP CLOCK_TIMESTAMP UTC_TIMESTAMP ") {
		a.buildsOn = []string{""} // a value from the clock counts as relative; see IsRelative
		a.fromClock = true
	}
	if list, ok := w.argumentsOf(value, "COALESCE"); ok {
		args := w.splitAt(list, ',')
		fallsBackToColumn := len(args) == 2 && args[1].to-args[1].from == 1 && w.lowerName(args[1].from) == column
		if fallsBackToColumn {
			a.coalesceArgument = w.value(w.withoutCast(args[0]))
		}
	}
	for i := value.from; i < value.to; i++ {
		a.usesItself = a.usesItself || w.lowerName(i) == column && !w.word(i-2, "EXCLUDED") && !w.word(i-2, "VALUES")
	}
	// Find the uses of the column from which the value is derived.
	for i := value.from; i < value.to; i++ {
		switch {
		case w.isFixedCaseResult(i) && w.isKeywordIn(value.from, " CASE "):
			// One branch of the CASE assigns a fixed value.
			return assignment{column: column, usesItself: a.usesItself}
		case w.lowerName(i) != column:
		case w.punct(i-1, '.') && w.isBase(span{i - 2, i + 1}, value):
			a.buildsOn = append(a.buildsOn, w.lowerName(i-2))
		case !w.punct(i-1, '.') && w.isBase(span{i, i + 1}, value):
			a.buildsOn = append(a.buildsOn, "")
		}
	}
	return a
}

// isFixedCaseResult reports whether token i is a THEN or ELSE whose result is a
// single literal or placeholder. A 0 does not count, since it is usually a lower
// limit, as in "CASE WHEN n > 0 THEN n - 1 ELSE 0 END".
func (s *source) isFixedCaseResult(i int) bool {
	if !s.isKeywordIn(i, " THEN ELSE ") || !s.isValue(i+1) {
		return false
	}
	return s.text(i+1) != "0" && s.isKeywordIn(i+2, " WHEN ELSE END ")
}

// isBase reports whether the value of expression is derived from part. That is the case if part is the whole
// expression, an operand of arithmetic, or an argument of a function that adjusts a value, such as CONCAT or DATE_ADD.
func (s *source) isBase(part, expression span) bool {
	isOperator := func(i int) bool {
		return i < expression.to && s.tokens[i].kind == tokenPunct && strings.Contains("+-*/%|&^", s.text(i))
	}
	function := part.from - 2 // the function's name, if part is the first argument of a call
	switch {
	case part == expression, isOperator(part.from - 1), isOperator(part.to), s.word(part.from-1, "NOT"):
		return true
	case s.punct(part.to, ':') && s.punct(part.to+1, ':'): // part::type
		return s.isBase(span{part.from, part.to + 3}, expression)
	case function < expression.from:
		return false
	case s.punct(part.from-1, '(') && s.isKeywordIn(function, " COALESCE IFNULL CAST "): // The whole call stands for its first argument.
		return s.isBase(span{function, s.restOfGroup(part.from).to + 1}, expression)
	}
	isArgument := s.tokens[part.from].depth == s.tokens[expression.from].depth+1
	return isArgument && s.isKeywordIn(expression.from, " GREATEST LEAST CONCAT CONCAT_WS DATE_ADD DATE_SUB ARRAY_APPEND ARRAY_REMOVE ")
}
