package sqlparse

import (
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// dialect holds the lexical and grammatical rules of one database's SQL, for the scanner and the walker. The instances
// are in mysql.go, postgres.go and sqlite.go.
type dialect struct {
	schema.Dialect
	mode Mode
	// scanByFirstByte maps a byte, such as a quote, to the function that scans the token or comment which starts with that byte.
	scanByFirstByte map[byte]func(*scanner) error
	// clauseStarts lists the keyword sequences that begin a clause, indexed by their first keyword.
	clauseStarts map[string][]clauseStart
	// statements maps the first word of a statement to the rule that parses it. It is nil for MySQL, whose statements
	// package tidb parses.
	statements map[string]rule
	// repeatable reports whether a WHERE clause selects the same rows when it runs
	// again. That matters because AT reads a statement's rows with a separate query
	// first. It returns an error if AT must refuse the clause.
	repeatable func(w *walker, where span) (bool, error)

	// supportsReturning is set if AT gets the changed rows of every INSERT, UPDATE and DELETE from RETURNING. That is
	// so only on PostgreSQL.
	supportsReturning bool
	// foldsCase is set if unquoted names are converted to lower case.
	foldsCase bool
	// numberedPlaceholders is set if placeholders are written $1, $2 and so on.
	numberedPlaceholders bool
	// typedArguments is set if a cast of a constant, such as $1::int, usually just declares its type, and can be
	// ignored.
	typedArguments bool
	// typedLiterals is set for PostgreSQL, where numeric(3) '1' is a typed literal. Other dialects read the '1' as an alias.
	typedLiterals bool
	// subqueriesReadSnapshot is set if the subqueries of a locking SELECT read the transaction's snapshot, unless they have a
	// locking clause too.
	subqueriesReadSnapshot bool
	// wrapped is set in the copy of the dialect with which the function wrap parses
	// a PostgreSQL statement such as MERGE. AT runs such a Wrapped statement inside
	// a larger query that also reads the old rows. It needs no query for its rows
	// beforehand, so fewer forms are refused.
	wrapped bool
	// lacksForUpdate is set if the database does not know FOR UPDATE. The clause is then removed before the statement runs.
	lacksForUpdate bool
	// procedural is set if the body of a function may use DO, EXECUTE (…) and COPY.
	procedural bool
	// updatesJoins is set if UPDATE may be followed by a join in parentheses.
	updatesJoins bool
	// userVariables is set if := assigns a user variable, instead of naming a function's argument.
	userVariables bool
	// executableComments is set if the server may run the text inside /*! … */.
	executableComments bool
	// allowsInTable is set if IN may be followed by a table name.
	allowsInTable bool
	// pipesAreOr is set if || may mean OR.
	pipesAreOr bool
	// backslashEscapes is set if a backslash in an ordinary string escapes the next byte.
	backslashEscapes bool
	// clientCharsets is set if a SET statement can change the character set in which the following statements are
	// scanned.
	clientCharsets bool
}

// rule parses a statement. The walker is at the statement's first word.
type rule func(*walker) error

// clauseStart describes one way to begin a clause. words are the keywords after the first one, such as BY for ORDER BY. An
// empty word matches any token.
type clauseStart struct {
	section
	words []string
}

func dialectOf(d schema.Dialect, mode Mode) (*dialect, error) {
	switch d {
	case schema.MySQL:
		return mysql[mode], nil
	case schema.PostgreSQL:
		return &postgres, nil
	case schema.SQLite:
		return &sqlite, nil
	}
	return nil, fmt.Errorf("parse: unknown dialect %d", d)
}

// rulesByWord expands a map whose keys are space-separated lists of words into a map with one entry for each word.
func rulesByWord(lists map[string]rule) map[string]rule {
	all := map[string]rule{}
	for words, r := range lists {
		for _, word := range strings.Fields(words) {
			all[word] = r
		}
	}
	return all
}

// acceptAsLocal is the rule for statements that have no rows to protect. It accepts them with the kind Local.
func acceptAsLocal(w *walker) error {
	w.st.Kind = Local
	return nil
}

// refusalRule returns a rule that refuses the statement. "VERB" in reason is replaced by the statement's first word.
func refusalRule(reason, remedy string) rule {
	return func(w *walker) error {
		return Refuse(strings.ReplaceAll(reason, "VERB", strings.ToUpper(w.text(w.at))), remedy)
	}
}

// temporaryTable returns a rule that accepts CREATE TEMPORARY TABLE, because such a table belongs to the session. The
// rule passes any other statement to fallback.
func temporaryTable(fallback rule) rule {
	return func(w *walker) error {
		at := 1
		if w.word(at, "LOCAL") {
			at++
		}
		for i, t := range w.tokens {
			if t.depth == 0 && w.word(i, "AS") {
				if w.word(i+1, "EXECUTE") { // the prepared statement may write
					return fallback(w)
				}
				break
			}
		}
		if (w.word(at, "TEMP", "TABLE") || w.word(at, "TEMPORARY", "TABLE")) && !w.writesInside() {
			return acceptAsLocal(w)
		}
		return fallback(w)
	}
}
