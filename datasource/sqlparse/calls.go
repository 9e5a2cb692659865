package sqlparse

import (
	"errors"
	"regexp"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file finds the function calls in SQL text, and decides whether a stored
// function's body may change rows. AT needs to know that, because a rollback would
// not restore those rows. The analysis works on a source, which is the text as a
// list of tokens. s.word(i, …) reports whether the given keywords start at token i,
// and s.punct(i, c) whether token i is the character c. Both are false for an index
// out of range.

// Call names a function that a statement calls, with its schema if that is given.
type Call struct {
	Schema, Name string
	// Relation is set for the name of a table or view. Reading a view calls the functions in its query.
	Relation bool
}

// keywordsAndBuiltins is the set of words that can precede a parenthesis without being a user-defined function: keywords, and the
// most common built-in functions.
var keywordsAndBuiltins = func() map[string]bool {
	all := map[string]bool{}
	for word := range strings.FieldsSeq(`all and any as by check conflict distinct else except exists filter from group having if in
		intersect into join key limit not on or order over partition returning row select set some table then union unique update using
		value values when where with within
		abs avg cast ceil char_length coalesce concat count current_timestamp date floor found_rows greatest ifnull interval json_extract json_set
		jsonb_set last_insert_id least left length lower max md5 min mod now nullif replace right round substr substring sum trim upper
		uuid char decimal numeric varchar`) {
		all[word] = true
	}
	return all
}()

// IsFrequent reports whether name, which must be in lower case, is one of the most common built-in functions or a
// keyword that can precede a parenthesis.
func IsFrequent(name string) bool { return keywordsAndBuiltins[name] }

// calls lists the functions that the statement calls, except for the words in keywordsAndBuiltins. A table name or alias that is
// followed by a column list, as in INSERT INTO t (a, b), does not count as a call.
func (s *source) calls() (calls []Call) {
	for i := range s.tokens {
		if s.procedural && s.word(i, "NOTIFY") && s.beginsCommand(i) {
			calls = append(calls, Call{Name: "pg_notify"}) // The statement does the same as this function.
		}
		name, ok := s.name(i)
		if !ok || !s.punct(i+1, '(') {
			continue
		}
		isQualified := s.punct(i-1, '.')
		if !isQualified && s.tokens[i].kind == tokenWord && keywordsAndBuiltins[strings.ToLower(name)] {
			continue
		}
		call := Call{Name: name}
		if isQualified {
			call.Schema, _ = s.name(i - 2)
		}
		if !s.listsColumns(i) {
			calls = append(calls, call)
		}
	}
	return calls
}

// listsColumns reports whether the parenthesis after the name at token i starts a column list. That is the case if the
// name is the table of an INSERT, or an alias.
func (s *source) listsColumns(i int) bool {
	before := i - 1
	if s.punct(before, '.') {
		before = i - 3 // before "schema."
	}
	return s.isOneOf(before, []string{"INTO", "INSERT", "REPLACE", "IGNORE", "AS"})
}

// writeWords are the keywords that begin a statement which changes rows, or which runs code that we cannot see (EXECUTE
// and CALL).
var writeWords = []string{"INSERT", "UPDATE", "DELETE", "REPLACE", "MERGE", "TRUNCATE", "EXECUTE", "CALL"}

// Body reports whether the body of a stored function may change rows by itself, and
// which other functions it calls. A body that cannot be scanned is assumed to write.
func Body(d schema.Dialect, body string) (writes bool, calls []Call) { return BodyIn(d, 0, body) }

// BodyIn is like Body, but scans MySQL text in the given Mode, which holds the
// session settings that affect quoting.
func BodyIn(d schema.Dialect, mode Mode, body string) (writes bool, calls []Call) {
	s, err := scanScript(d, mode, body)
	if err != nil {
		return true, nil
	}
	return s.writes(), s.calls()
}

// MayWrite reports whether sql may change rows, either directly or by calling a function. It tries each Mode in which
// the text can be scanned, and returns true if the text cannot be scanned in any.
func MayWrite(d schema.Dialect, sql string) bool {
	scanned := false
	for _, mode := range modesFor(d, sql) {
		s, err := scanScript(d, mode, sql)
		if errors.Is(err, ErrSyntax) {
			continue
		}
		if err != nil {
			return true
		}
		if s.writes() || len(s.calls()) > 0 {
			return true
		}
		scanned = true
	}
	return !scanned
}

func (s *source) writes() bool {
	for i := range s.tokens {
		if s.writesAt(i) {
			return true
		}
	}
	return false
}

// Procedural describes the body of a PL/pgSQL function.
type Procedural struct {
	// OnlyExecutes is set if no statement in the body can change rows, except for the dynamic SQL of EXECUTE.
	OnlyExecutes bool
	// ChangesSchema is set if the body has DDL, and creates no temporary table that the DDL might concern.
	ChangesSchema bool
	// Catches is set if the body has an exception handler.
	Catches bool
}

// ProceduralOf analyses the body of a PL/pgSQL function. If the body cannot be scanned, it assumes the worst: that the
// function writes directly and catches exceptions.
func ProceduralOf(body string) Procedural {
	s, err := scanAll(&postgres, body)
	if err != nil {
		return Procedural{Catches: true}
	}
	p := Procedural{OnlyExecutes: true}
	usesTemporary := false
	for i := range s.tokens {
		usesTemporary = usesTemporary || s.word(i, "TEMP", "TABLE") || s.word(i, "TEMPORARY", "TABLE")
		if s.isOneOf(i, schemaWords) && s.beginsCommand(i) {
			p.ChangesSchema = true
		}
		if p.OnlyExecutes && !s.word(i, "EXECUTE") && s.writesAt(i) {
			p.OnlyExecutes = false
		}
		if s.word(i, "EXCEPTION", "WHEN") {
			p.Catches = true
		}
	}
	p.ChangesSchema = p.ChangesSchema && !usesTemporary
	return p
}

// schemaWords are the keywords that begin PostgreSQL's statements which change the schema or a materialized view.
var schemaWords = []string{"CREATE", "ALTER", "DROP", "GRANT", "REVOKE", "REASSIGN", "REFRESH", "IMPORT"}

// beginsCommand reports whether token i is the first keyword of a statement in a function's body, and not a variable or column
// of that name.
func (s *source) beginsCommand(i int) bool {
	_, followedByName := s.name(i + 1)
	mayBegin := i == 0 || s.punct(i-1, ';') || s.isOneOf(i-1, []string{"BEGIN", "THEN", "ELSE", "LOOP"})
	inExpression := !s.word(i, "CREATE") && s.isOneOf(i+1, []string{"END", "ELSE", "WHEN", "AND", "OR", "IS", "IN", "NOT", "LIKE", "BETWEEN"})
	return mayBegin && followedByName && !inExpression
}

// quotedQuery matches the start of a query inside an ordinary or dollar-quoted string literal.
var quotedQuery = regexp.MustCompile(`(?i)['$]\s*(SELECT|WITH)\b`)

// writesAt reports whether token i of a function's body may begin a statement that changes rows.
func (s *source) writesAt(i int) bool {
	switch {
	case s.punct(i-1, '.'), s.word(i-1, "FOR") && !s.isForOfSetStatement(i-1), s.word(i-2, "NO", "KEY"):
		// a qualified name, or the UPDATE of a locking clause
		return false
	case s.procedural && (s.word(i, "DO") || s.word(i, "EXECUTE") && s.punct(i+1, '(')): // s.procedural is set for PostgreSQL.
		return s.dynamicSQLMayWrite(i)
	case s.procedural && s.word(i, "COPY"):
		return s.isCopyFrom(i)
	case s.punct(i+1, '('): // REPLACE(…) is a string function, but MySQL's UPDATE (a JOIN b) is a write.
		return s.updatesJoins && s.word(i, "UPDATE")
	}
	return s.isOneOf(i, writeWords)
}

// isCopyFrom reports whether the word COPY at token i begins a statement "COPY [schema.]table [(columns)] FROM".
func (s *source) isCopyFrom(i int) bool {
	if !s.beginsCommand(i) {
		return false
	}
	w := walker{source: s, at: i + 2}
	if w.acceptPunct('.') {
		w.accept("") // the table's name, after its schema
	}
	w.parenthesized()
	return w.accept("FROM")
}

// isForOfSetStatement reports whether token i is the FOR in MariaDB's "SET STATEMENT … FOR statement".
func (s *source) isForOfSetStatement(i int) bool {
	for i--; i >= 0 && !s.punct(i, ';') && !s.word(i, "FOR"); i-- {
		if s.word(i, "SET", "STATEMENT") && !s.punct(i+2, '=') { // but not an assignment to a column named "statement"
			return true
		}
	}
	return false
}

// dynamicSQLMayWrite reports whether the dynamic code that the DO or EXECUTE (…) at token i runs may change rows. It searches
// all string literals of the body for writeWords. If no literal holds a query either, EXECUTE gets its statement from
// elsewhere, and is assumed to write.
func (s *source) dynamicSQLMayWrite(i int) bool {
	codeIsVisible := s.word(i, "DO")
	for j, t := range s.tokens {
		if t.kind == tokenString {
			if anyWriteWord.MatchString(s.text(j)) {
				return true
			}
			codeIsVisible = codeIsVisible || quotedQuery.MatchString(s.text(j))
		}
	}
	return !codeIsVisible
}
