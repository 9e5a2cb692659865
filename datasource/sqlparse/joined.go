package sqlparse

import "strings"

// Joined describes an UPDATE, DELETE or SELECT … FOR UPDATE that selects its rows through several tables, or with a
// WITH clause.
type Joined struct {
	// With is the WITH clause, and From is the list of joined tables, both without their keywords. AT builds the query
	// for the row images from them. On MySQL, their subqueries lock the rows that they read.
	With, From Expr
	// The remaining fields are mainly for MySQL, where one statement may change several tables.

	// Before is the statement's text up to WHERE, and Where is the condition as written. AT uses them to run the
	// statement with an additional condition.
	Before, Where Expr
	// Tables lists the tables whose rows the statement changes or locks. Each entry has the Kind, the name, the alias
	// and the assignments to that table.
	//
	// For an UPDATE, it lists every table that may change. Assignments to unqualified columns are in the Set of the
	// enclosing Statement, because only the schema shows which table they belong to.
	Tables []*Statement
}

// Qualifier returns the name by which the clauses refer to the table: its alias if it has one, and otherwise its name.
func (st *Statement) Qualifier() string {
	if st.Alias != "" {
		return st.Alias
	}
	return st.Table
}

// Join fills in st.Where and the clauses of st.Joined for a statement on several
// tables. The MySQL parser calls it. verb is the statement's verb. keyword is the
// word that precedes the tables, such as FROM or USING, and its first occurrence
// after the verb counts. For an UPDATE, both are "UPDATE". Join returns false if it
// cannot find these words in the expected order.
func (s *Source) Join(st *Statement, verb, keyword string) bool {
	src := s.src
	verbIndex := src.indexOfTopLevelWord(0, verb)
	firstTable := verbIndex
	if keyword != verb {
		firstTable = src.indexOfTopLevelWord(verbIndex, keyword)
	}
	if verbIndex < 0 || firstTable < 0 {
		return false
	}
	firstTable++
	for src.word(firstTable, "LOW_PRIORITY") || src.word(firstTable, "IGNORE") {
		firstTable++
	}
	_, end := src.findClauses(firstTable)
	if verb == "UPDATE" {
		end = src.indexOfTopLevelWord(firstTable, "SET")
	}
	where := s.clauses[sectionWhere]
	if end <= firstTable || !where.empty() && where.from <= end {
		return false
	}
	st.Joined.From = src.withLockingSubqueries(span{firstTable, end})
	st.Where = src.withLockingSubqueries(where)
	if verbIndex > 0 {
		st.Joined.With = src.withLockingSubqueries(span{1, verbIndex})
	}
	st.Joined.Before = src.expr(span{0, len(src.tokens)})
	if !where.empty() {
		st.Joined.Before = src.expr(span{0, where.from - 1})
		st.Joined.Where = src.expr(where)
	}
	return true
}

// indexOfTopLevelWord returns the index of the first occurrence of word outside of parentheses, at or after token i. It returns
// -1 if there is none.
func (s *source) indexOfTopLevelWord(i int, word string) int {
	for ; i >= 0 && i < len(s.tokens); i++ {
		if s.tokens[i].depth != 0 || s.tokens[i].kind != tokenWord {
			continue
		}
		if strings.EqualFold(s.text(i), word) && !s.punct(i-1, '.') {
			return i
		}
	}
	return -1
}

// Widen splits a SELECT into st.Head and st.Tail, between which result columns can be added.
func (s *Source) Widen(st *Statement) { s.src.splitBeforeFrom(st, s.clauses) }
