package sqlparse

import (
	"regexp"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// postgres is the dialect of PostgreSQL. It assumes that standard_conforming_strings
// is on, which is the default, and which package datasource/at ensures. The server
// reports the rows that an INSERT, UPDATE or DELETE has changed through RETURNING,
// so the parser does not need to predict them.
//
// The field statements maps a statement's first word to its parsing rule.
// acceptAsLocal accepts a statement that has no rows to protect. refusalRule refuses
// a statement with a reason and a remedy, and replaces VERB in the reason by the
// first word. "The images" are the copies of changed rows from which AT restores
// them.
var postgres = dialect{
	Dialect: schema.PostgreSQL, supportsReturning: true, foldsCase: true, numberedPlaceholders: true, procedural: true, typedArguments: true,
	typedLiterals: true,
	scanByFirstByte: map[byte]func(*scanner) error{
		'\'': quotedScanner(tokenString, '\''), '"': quotedScanner(tokenQuoted, '"'), '$': postgresDollar,
		'B': postgresString, 'b': postgresString, 'E': postgresString, 'e': postgresString, 'N': postgresString,
		'n': postgresString, 'U': postgresString, 'u': postgresString, 'X': postgresString, 'x': postgresString,
		'-': lineCommentScanner("\r\n"), '/': postgresComment,
		'[': (*scanner).open, ']': (*scanner).close, // brackets around array elements nest like parentheses
		0: func(s *scanner) error { return s.syntaxAt(s.at, "a NUL byte") },
	},
	// These clauses begin with reserved words, which cannot be unquoted column names.
	clauseStarts: map[string][]clauseStart{
		"WHERE":     {{sectionWhere, nil}},
		"RETURNING": {{sectionReturning, nil}},
		"FOR": {{sectionLock, []string{"UPDATE"}}, {sectionLock, []string{"SHARE"}},
			{sectionLock, []string{"NO", "KEY", "UPDATE"}}, {sectionLock, []string{"KEY", "SHARE"}}},
		"INTO":  {{sectionInto, nil}},
		"ORDER": {{sectionOther, nil}}, "GROUP": {{sectionOther, nil}}, "LIMIT": {{sectionOther, nil}}, "OFFSET": {{sectionOther, nil}},
		"FETCH": {{sectionOther, nil}}, "HAVING": {{sectionOther, nil}}, "WINDOW": {{sectionOther, nil}},
		"UNION": {{sectionOther, nil}}, "EXCEPT": {{sectionOther, nil}}, "INTERSECT": {{sectionOther, nil}},
	},
	statements: rulesByWord(map[string]rule{
		"INSERT":                func(w *walker) error { w.at++; return w.parseInsert() },
		"UPDATE":                (*walker).parseUpdate,
		"DELETE":                (*walker).parseDelete,
		"WITH":                  (*walker).parseWith,
		"SELECT VALUES TABLE (": (*walker).parseQuery,
		"SHOW LOCK LISTEN UNLISTEN NOTIFY FETCH MOVE CLOSE": acceptAsLocal,
		"EXPLAIN":                      postgresExplain,
		"SET RESET":                    postgresSet,
		"SAVEPOINT RELEASE ROLLBACK":   (*walker).parseSavepoint,
		"BEGIN START COMMIT END ABORT": refusalRule("transaction control as text", RemedyTx),
		"PREPARE":                      postgresPrepare,
		"EXECUTE DEALLOCATE":           refusalRule("VERB as text", remedyPrepare),
		"DECLARE":                      refusalRule("a cursor, whose rows are not checked for global locks", "read the rows with a SELECT"),
		"COPY":                         refusalRule("COPY changes rows that are not in the images", "use INSERT, or "+RemedyOutside),
		"MERGE":                        (*walker).parseMerge,
		"TRUNCATE":                     refusalRule("TRUNCATE changes rows that are not in the images", "use DELETE"),
		"CALL DO":                      refusalRule("VERB runs code that may change rows that are not in the images", "run its statements one by one"),
		"DISCARD":                      refusalRule("DISCARD changes the meaning of the session's statements", RemedyOutside),
		"CREATE":                       temporaryTable(postgresRefuseDDL),
		"DROP ALTER COMMENT GRANT REVOKE REINDEX ANALYZE VACUUM CLUSTER REFRESH SECURITY IMPORT REASSIGN CHECKPOINT LOAD": postgresRefuseDDL,
	}),
	repeatable: postgresRepeatable,
}

var postgresRefuseDDL = refusalRule("a change of the schema or of the server", RemedyOutside)

const remedyPrepare = "use the prepared statements of database/sql"

// postgresComment scans a /* … */ comment, which may contain nested comments.
func postgresComment(s *scanner) error {
	rest := s.sql[s.at:]
	if !strings.HasPrefix(rest, "/*") {
		return s.punctuation()
	}
	depth := 0
	for i := 0; i+1 < len(rest); i++ {
		switch rest[i : i+2] {
		case "/*":
			depth++
			i++
		case "*/":
			depth--
			i++
			if depth == 0 {
				s.at += i + 1
				return nil
			}
		}
	}
	return s.syntaxAt(s.at, "a comment does not end")
}

// continuedString matches the gap between two string literals on different lines, and the second literal's opening
// quote. PostgreSQL joins such literals, and the second inherits the escape syntax of the first.
var continuedString = regexp.MustCompile(`^(?:[ \t\f\v]*(?:--[^\r\n]*)?[\r\n])+[ \t\f\v]*'`)

// postgresString scans a string with a one-letter prefix, such as E'…' or X'…'. If no quote follows the letter, it
// scans an ordinary word.
func postgresString(s *scanner) error {
	start := s.at
	letter := s.sql[s.at] | ' ' // Setting this bit converts an ASCII letter to lower case.
	rest := s.sql[s.at+1:]
	switch {
	case letter == 'u' && (strings.HasPrefix(rest, `&'`) || strings.HasPrefix(rest, `&"`)):
		return Refuse("a U& literal, whose escape character may be any", "write the letters themselves, or use E'…'")
	case letter != 'u' && strings.HasPrefix(rest, "'"):
		s.at++
		if letter == 'e' {
			return postgresEscapeString(s, start)
		}
		return s.quoted(tokenString, '\'', start, false /* escapes */)
	}
	return s.bareWord()
}

// postgresEscapeString scans an E'…' string and any continuations on later lines as one token. The token begins
// at offset start, and the scanner is at the opening quote.
func postgresEscapeString(s *scanner, start int) error {
	for {
		if err := s.quoted(tokenString, '\'', start, true /* escapes */); err != nil {
			return err
		}
		gap := continuedString.FindString(s.sql[s.at:])
		if gap == "" {
			return nil
		}
		// Move to the continuation's opening quote, and drop the token. The next iteration adds a longer token.
		s.at += len(gap) - 1
		s.tokens = s.tokens[:len(s.tokens)-1]
	}
}

// postgresDollar scans a placeholder such as $1, or a dollar-quoted string such as $tag$…$tag$.
func postgresDollar(s *scanner) error {
	start := s.at
	rest := s.sql[start+1:]
	width := 0
	for width < len(rest) && isWordByte(rest[width]) && rest[width] != '$' {
		width++
	}
	tag := rest[:width]
	closes := width < len(rest) && rest[width] == '$'
	if width > 0 && isDigit(tag[0]) {
		if closes {
			tag = "" // "$1$" is neither a placeholder nor a quote, so make addPlaceholder fail
		}
		s.at += 1 + width
		return s.addPlaceholder(start, tag)
	}
	if !closes {
		return s.syntaxAt(start, `"$" begins neither a placeholder nor a string`)
	}
	quote := "$" + tag + "$"
	end := strings.Index(s.sql[start+len(quote):], quote)
	if end < 0 {
		return s.syntaxAt(start, "a quote does not end")
	}
	s.at = start + end + 2*len(quote)
	s.addToken(tokenString, start)
	return nil
}

// postgresVolatile is the set of functions that may return a different value on each call. A WHERE clause that uses one
// could select different rows in AT's image query than in the statement.
var postgresVolatile = map[string]bool{
	"random": true, "clock_timestamp": true, "timeofday": true, "nextval": true, "setval": true,
	"gen_random_uuid": true, "uuid_generate_v4": true, "uuid_generate_v1": true, "uuid_generate_v1mc": true, "uuidv4": true, "uuidv7": true,
	"random_normal": true,
}

// postgresRepeatable implements dialect.repeatable for PostgreSQL. A WHERE clause is
// repeatable if it selects the same rows when it runs again. Only an UPDATE needs
// that, because AT reads its old rows with a separate query first. The function
// refuses such an UPDATE if its WHERE clause is not repeatable.
func postgresRepeatable(w *walker, where span) (bool, error) {
	if !where.empty() && w.word(where.from, "CURRENT", "OF") {
		return false, Refuse("WHERE CURRENT OF a cursor", "name the row by its primary key")
	}
	if w.st.Kind != Update || w.wrapped { // A wrapped UPDATE runs in one statement with the query for its old rows.
		return true, nil // The rows come from RETURNING, not from a separate query.
	}
	for i := where.from; i < where.to; i++ {
		name := strings.ToLower(w.text(i))
		if w.tokens[i].kind == tokenWord && postgresVolatile[name] && w.punct(i+1, '(') {
			return false, Refuse("a WHERE with "+strings.ToUpper(name)+", which may select other rows when it runs again", RemedyArgument)
		}
	}
	return true, nil
}

// postgresExplain is the rule for EXPLAIN. It refuses the option ANALYZE.
func postgresExplain(w *walker) error {
	w.at++
	options := w.parenthesized()
	for i := range w.tokens {
		name, _ := w.name(i)
		isAnalyzeOption := name == "analyze" && i < options.to // in the list of options, the word may be quoted
		if isAnalyzeOption || w.word(i, "ANALYZE") || w.word(i, "ANALYSE") {
			return Refuse("EXPLAIN ANALYZE executes the statement", "leave ANALYZE out")
		}
	}
	return acceptAsLocal(w)
}

func postgresPrepare(w *walker) error {
	if w.word(1, "TRANSACTION") {
		return Refuse("transaction control as text", RemedyTx)
	}
	return Refuse("PREPARE as text", remedyPrepare)
}

// postgresRefusedSettings is the set of settings that change which rows a statement affects, or how its text is interpreted.
var postgresRefusedSettings = map[string]bool{
	"session_authorization": true, "standard_conforming_strings": true,
	"session_replication_role": true, "row_security": true, "names": true, "client_encoding": true,
}

// postgresSet is the rule for SET and RESET. It refuses RESET ALL and the settings in postgresRefusedSettings, and accepts all
// others.
func postgresSet(w *walker) error {
	w.at++
	if w.word(1, "SESSION", "AUTHORIZATION") {
		return Refuse("SET SESSION AUTHORIZATION", RemedyOutside)
	}
	_ = w.accept("LOCAL") || w.accept("SESSION")
	name, err := w.identifier("a setting")
	if err != nil {
		return err
	}
	resetsAll := w.word(0, "RESET") && name == "all"
	if resetsAll || postgresRefusedSettings[strings.ToLower(name)] {
		return Refuse("the setting "+name+" changes the meaning of the session's statements", RemedyOutside)
	}
	return acceptAsLocal(w)
}
