package xa

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func isLetter(c byte) bool { return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c == '_' }

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

// readVerbs holds the first keywords of statements that normally only read.
var readVerbs = map[string]bool{"SELECT": true, "WITH": true, "TABLE": true, "VALUES": true,
	"SHOW": true, "EXPLAIN": true, "DESCRIBE": true, "DESC": true}

// looksLikeRead reports whether query looks like a read that takes no locks: all its statements start with one of readVerbs,
// and the words FOR, LOCK and INTO do not occur. Such a query runs in a read-only transaction, so the database rejects
// it if it writes after all.
func looksLikeRead(d schema.Dialect, mode sqlparse.Mode, query string) bool {
	if !readVerbs[sqlparse.Verb(d, query)] {
		return false
	}
	if !pipeline.IsSingle(query) {
		verbs, err := sqlparse.VerbsIn(d, mode, query)
		if err != nil {
			return false
		}
		for _, verb := range verbs {
			if !readVerbs[sqlparse.Verb(d, verb)] {
				return false
			}
		}
	}
	upper := strings.ToUpper(query)
	return !containsWord(upper, "FOR") && !containsWord(upper, "LOCK") && !containsWord(upper, "INTO")
}

// containsWord reports whether word occurs in query with no letter or digit before it, and no letter after it.
func containsWord(query, word string) bool {
	rest := query
	for {
		i := strings.Index(rest, word)
		if i < 0 {
			return false
		}
		startsWord := i == 0 || !(isLetter(rest[i-1]) || isDigit(rest[i-1]))
		rest = rest[i+len(word):]
		endsWord := rest == "" || !isLetter(rest[0])
		if startsWord && endsWord {
			return true
		}
	}
}

// endsTransaction reports whether a statement ends the transaction that it runs in. verb holds the statement's leading
// keywords, such as "ROLLBACK TO".
func endsTransaction(verb string) bool {
	words := strings.Fields(verb)
	if len(words) == 0 {
		return false
	}
	switch words[0] {
	case "BEGIN", "START", "COMMIT", "END", "ABORT":
		return true
	case "PREPARE":
		return len(words) > 1 && words[1] == "TRANSACTION"
	case "ROLLBACK":
		return !slices.Contains(words[1:], "TO")
	}
	return false
}

// setsTransaction reports whether a statement may change the session's transaction settings, as SET TRANSACTION and SET
// autocommit do. word is the statement's first keyword, and query is the whole text that contains the statement.
func setsTransaction(word, query string) bool {
	upper := strings.ToUpper(query)
	return word == "SET" && (strings.Contains(upper, "TRANSACTION") || strings.Contains(upper, "AUTOCOMMIT"))
}
