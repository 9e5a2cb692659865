package sqlparse

// Grammar fills in a Statement from a Source. It lets the parser of a dialect live in a separate package, which only
// the programs that need it link. Package tidb provides the Grammar for MySQL.
type Grammar func(*Source, *Statement) error

// Source gives a Grammar access to a tokenized statement. The Grammar's parser
// (TiDB's, for MySQL) validates and classifies the statement. But the text of the
// clauses comes from this package's tokens, so that the queries with which AT reads
// a statement's rows repeat the application's SQL as it was written.
type Source struct {
	src     *source
	clauses [sectionCount]span
	// quotedWords holds the words that Text puts in quotes. See Quote.
	quotedWords string
	// paramAt maps the byte offsets of placeholders in the latest result of Text or Outline to their arguments' positions.
	paramAt map[int]int
	// alias covers "AS new" in INSERT … VALUES (…) AS new ON DUPLICATE KEY UPDATE.
	alias span
}

// NewSource tokenizes one MySQL statement.
func NewSource(mode Mode, sql string) (*Source, error) {
	src, err := scan(mysql[mode], sql)
	if err != nil {
		return nil, err
	}
	return newSource(src), nil
}

func newSource(src *source) *Source {
	found, _ := src.findClauses(0)
	return &Source{src: src, clauses: found, alias: src.rowAlias()}
}

// rowAlias finds the AS clause with which an INSERT names its new rows, including any list of column aliases.
func (s *source) rowAlias() span {
	if !s.word(0, "INSERT") {
		return span{}
	}
	afterValues, afterSet := false, false
	for i, t := range s.tokens {
		if t.depth > 0 {
			continue
		}
		afterValues = afterValues || s.word(i, "VALUES") || s.word(i, "VALUE")
		afterSet = afterSet || s.word(i, "SET")
		if s.word(i, "SELECT") || s.word(i, "RETURNING") || s.word(i, "ON", "DUPLICATE") {
			return span{}
		}
		if (afterSet || afterValues && s.punct(i-1, ')')) && s.word(i, "AS") && !s.isQualifiedOrVariable(i) {
			end := i + 2           // after AS and the alias
			if s.punct(end, '(') { // the list of column aliases
				end++
				for end < len(s.tokens) && s.tokens[end].depth > 0 {
					end++
				}
				end++
			}
			return span{i, min(end, len(s.tokens))}
		}
	}
	return span{}
}

// RowAlias returns the alias that an INSERT gives to its new rows. It is empty if there is no alias, or if the columns
// have aliases too.
func (s *Source) RowAlias() string {
	if s.alias.to-s.alias.from != 2 {
		return ""
	}
	name, _ := s.src.name(s.alias.from + 1)
	return name
}

// Mode returns the session's Mode, in which the statement was scanned.
func (s *Source) Mode() Mode { return s.src.mode }

// Quote makes Text and Outline put the given words in backquotes. It is for words that the parser treats as keywords, but the
// server accepts as names. words must be in upper case, with a space before and after each word.
func (s *Source) Quote(words string) { s.quotedWords = words }

// Text returns the statement, rewritten so that the parser can read it.
func (s *Source) Text() string {
	t := s.newText()
	t.copy(span{0, len(s.src.tokens)})
	s.paramAt = t.paramAt
	return t.b.String()
}

// Expressions fills in the SQL and the position of each value in st.Rows that is a
// ValueExpr, that is, neither a placeholder nor a constant.
func (s *Source) Expressions(st *Statement) { s.src.fillValueExprs(st) }

// IsSelect reports whether the statement begins with SELECT.
func (s *Source) IsSelect() bool { return s.src.word(0, "SELECT") }

// IsShow reports whether the statement begins with SHOW.
func (s *Source) IsShow() bool { return s.src.word(0, "SHOW") }

// Clause identifies a kind of clause, for Source.Has.
type Clause = section

// Clauses that a Grammar may ask for.
const (
	Where     = sectionWhere
	OrderBy   = sectionOrder
	Limit     = sectionLimit
	Returning = sectionReturning
	Into      = sectionInto
)

// Has reports whether the statement has a clause, outside of any parentheses.
func (s *Source) Has(c Clause) bool { return !s.clauses[c].empty() }

// Rows fills in the clauses that select the statement's rows: Where, OrderBy and Limit. The parameter repeatable must
// be true only if the WHERE clause selects the same rows when it runs again.
func (s *Source) Rows(st *Statement, repeatable bool) {
	s.src.fillRowClauses(st, s.clauses, repeatable)
}

// Returning records in st whether the statement has a RETURNING clause.
func (s *Source) Returning(st *Statement) { s.src.recordReturning(st, s.clauses) }

// OnlyReads reports whether the keywords alone show that the statement is a query which neither writes nor locks rows
// for update. It looks only for reserved words, which can be column names only after a dot.
func (s *Source) OnlyReads() bool {
	first := 0
	for s.src.punct(first, '(') {
		first++
	}
	if !s.src.isOneOf(first, []string{"SELECT", "WITH", "VALUES", "TABLE"}) {
		return false
	}
	for i := range s.src.tokens {
		if s.src.punct(i-1, '.') {
			continue
		}
		call := s.src.punct(i+1, '(') // INSERT(…) and REPLACE(…) are string functions
		switch {
		case s.src.word(i, "INTO"), s.src.word(i, "UPDATE"), s.src.word(i, "DELETE"),
			!call && (s.src.word(i, "INSERT") || s.src.word(i, "REPLACE")):
			return false
		}
	}
	return true
}

// Lock returns the locking clause as written.
func (s *Source) Lock() string { return s.src.expr(s.clauses[sectionLock]).SQL }

// Param returns the argument position of the placeholder at a byte offset in the latest result of Text or Outline. It
// returns false if no placeholder begins there.
func (s *Source) Param(offset int) (int, bool) {
	param, found := s.paramAt[offset]
	return param, found
}
