package sqlparse

import (
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// dialect is what the scanner and the walker have to know of a database's SQL. Each has a
// file of its own with the table.
type dialect struct {
	schema.Dialect
	mode Mode
	// begins scans the tokens and comments that begin with a byte of their own.
	begins map[byte]func(*scanner) error
	// clauses are the words that begin a clause, by the first of them.
	clauses map[string][]opening
	// statements says how to read a statement, by its first word. It is nil where
	// another parser does that.
	statements map[string]rule
	// repeatable tells that a WHERE means the same rows when it runs again, or refuses it.
	repeatable func(w *walker, where span) (bool, error)

	// supportsReturning: an INSERT, UPDATE or DELETE tells the rows that it changed, by RETURNING.
	supportsReturning bool
	// foldsCase: names without quotes are in lower case.
	foldsCase bool
	// numberedPlaceholders: placeholders are $1, $2 ….
	numberedPlaceholders bool
	// typedArguments: a cast of a constant usually just states its type.
	typedArguments bool
	// snapshots: subqueries of a locking SELECT read the transaction's snapshot, unless they
	// lock rows too.
	snapshots bool
	// wrapped: the statement is read for a Wrapped, which asks for no rows beforehand.
	wrapped bool
	// lockless: FOR UPDATE is not part of the language, and is left out.
	lockless bool
	// procedural: functions may use DO, EXECUTE (…) and COPY. updatesJoins: a parenthesis may follow UPDATE.
	procedural, updatesJoins bool
	// userVariables: := assigns one, and does not name an argument. executableComments: the server may run /*! … */.
	userVariables, executableComments bool
	// inTable: the name of a table may follow IN.
	inTable bool
	// pipesAreOr: || may mean OR. backslashEscapes: a backslash in a plain string escapes the next byte.
	pipesAreOr, backslashEscapes bool
	// clientCharsets: SET changes the character set in which the rest of a text is scanned.
	clientCharsets bool
}

// rule reads a statement from its first word on.
type rule func(*walker) error

// opening is a way to begin a clause. An empty word stands for any.
type opening struct {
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

// rules gives each word of the keys, which are lists of words, its rule.
func rules(lists map[string]rule) map[string]rule {
	all := map[string]rule{}
	for words, r := range lists {
		for _, word := range strings.Fields(words) {
			all[word] = r
		}
	}
	return all
}

// local lets a statement through that has no rows to protect.
func local(w *walker) error {
	w.st.Kind = Local
	return nil
}

// refusing is the rule for statements that AT cannot protect.
func refusing(reason, remedy string) rule {
	return func(w *walker) error {
		return Refuse(strings.ReplaceAll(reason, "VERB", strings.ToUpper(w.text(w.at))), remedy)
	}
}

// temporaryTable lets CREATE TEMPORARY TABLE through, whose table belongs to the session. other
// is the rule for the rest.
func temporaryTable(other rule) rule {
	return func(w *walker) error {
		at := 1
		if w.word(at, "LOCAL") {
			at++
		}
		for i, t := range w.tokens {
			if t.depth == 0 && w.word(i, "AS") {
				if w.word(i+1, "EXECUTE") { // the prepared statement may write
					return other(w)
				}
				break
			}
		}
		if (w.word(at, "TEMP", "TABLE") || w.word(at, "TEMPORARY", "TABLE")) && !w.writesInside() {
			return local(w)
		}
		return other(w)
	}
}
