package sqlparse

import (
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// sqlite is the dialect of SQLite. The field statements maps a statement's first
// word to its parsing rule. acceptAsLocal accepts a statement that has no rows to
// protect, and refusalRule refuses a statement with a reason and a remedy.
var sqlite = dialect{
	Dialect: schema.SQLite, lacksForUpdate: true, allowsInTable: true,
	scanByFirstByte: map[byte]func(*scanner) error{
		'\'': quotedScanner(tokenString, '\''), '"': quotedScanner(tokenQuoted, '"'), '`': quotedScanner(tokenQuoted, '`'), '[': quotedScanner(tokenQuoted, ']'),
		'-': lineCommentScanner("\n"), '/': sqliteComment,
		'?': sqlitePlaceholder, ':': sqliteNamedPlaceholder, '@': sqliteNamedPlaceholder, '$': sqliteNamedPlaceholder,
	},
	clauseStarts: commonClauses,
	statements: rulesByWord(map[string]rule{
		"INSERT REPLACE":             sqliteInsert,
		"UPDATE":                     (*walker).parseUpdate,
		"DELETE":                     (*walker).parseDelete,
		"WITH":                       (*walker).parseWith,
		"SELECT VALUES":              (*walker).parseQuery,
		"EXPLAIN":                    acceptAsLocal,
		"PRAGMA":                     sqlitePragma,
		"SAVEPOINT RELEASE ROLLBACK": (*walker).parseSavepoint,
		"BEGIN COMMIT END":           refusalRule("transaction control as text", RemedyTx),
		"CREATE":                     temporaryTable(sqliteRefuseDDL),
		"DROP ALTER REINDEX ANALYZE VACUUM ATTACH DETACH": sqliteRefuseDDL,
	}),
	repeatable: sqliteRepeatable,
}

var sqliteRefuseDDL = refusalRule("a change of the schema or of the file", RemedyOutside)

// sqliteComment scans a /* … */ comment. SQLite allows an unclosed comment to run to the end of the text.
func sqliteComment(s *scanner) error {
	if rest := s.sql[s.at:]; strings.HasPrefix(rest, "/*") && !strings.Contains(rest[2:], "*/") {
		s.at = len(s.sql)
		return nil
	}
	return s.comment()
}

// sqlitePlaceholder scans "?" and "?1". A bare "?" gets the highest number so far, plus one.
func sqlitePlaceholder(s *scanner) error {
	start := s.at
	s.at++
	for s.at < len(s.sql) && isDigit(s.sql[s.at]) {
		s.at++
	}
	if s.at == start+1 {
		s.at = start
		return s.placeholder()
	}
	return s.addPlaceholder(start, s.sql[start+1:s.at])
}

// sqliteNamedPlaceholder scans the named placeholders :a, @a and $a. SQLite numbers a new name like a bare "?", and a repeated
// name keeps its number.
//
// SQLite treats $2 as a name too. But its driver binds $2 to the second argument, as on PostgreSQL, so this function
// does the same.
func sqliteNamedPlaceholder(s *scanner) error {
	start := s.at
	s.at++
	for s.at < len(s.sql) && isWordByte(s.sql[s.at]) {
		s.at++
	}
	name := s.sql[start:s.at]
	number, known := s.namedParams[name]
	if !known {
		if s.namedParams == nil {
			s.namedParams = map[string]int{}
		}
		number = s.params + 1
		if n, err := strconv.Atoi(name[1:]); err == nil && name == "$"+strconv.Itoa(n) {
			s.shuffled = s.shuffled || n != number // The placeholders do not appear in the order of their numbers.
			number = n
		}
		s.namedParams[name] = number
	}
	return s.addPlaceholder(start, strconv.Itoa(number))
}

// sqliteInsert parses INSERT [OR …] and REPLACE.
func sqliteInsert(w *walker) error {
	replace := w.word(w.at, "REPLACE")
	w.at++
	switch {
	case replace, w.accept("OR", "REPLACE"):
		w.st.Conflict = Replace
	case w.accept("OR", "IGNORE"):
		w.st.Conflict = Skip
	case w.word(w.at, "OR") && w.at+1 < len(w.tokens):
		return Refuse("INSERT OR "+strings.ToUpper(w.text(w.at+1))+", which may leave half of the rows", remedyPlainOr)
	}
	return w.parseInsert()
}

// sqliteDateFunctions lists the functions that read the clock if their time argument is omitted or is 'now'. The map's value is
// the number of arguments before the time argument.
var sqliteDateFunctions = map[string]int{
	"date": 0, "time": 0, "datetime": 0, "julianday": 0, "unixepoch": 0, "strftime": 1, "timediff": 0,
}

// sqliteRepeatable implements dialect.repeatable for SQLite. It reports whether a
// WHERE clause selects the same rows in the statement as in the image query, with
// which AT reads those rows beforehand. Subqueries count as repeatable: a writing
// transaction is the only writer of the database file, so both see the same rows.
func sqliteRepeatable(w *walker, where span) (bool, error) {
	repeatable := true
	for i := where.from; i < where.to; i++ {
		name := strings.ToLower(w.text(i))
		if w.tokens[i].kind != tokenWord || w.punct(i-1, '.') {
			continue
		}
		isCall := w.punct(i+1, '(')
		switch name {
		case "changes", "total_changes":
			if isCall {
				return false, Refuse("a WHERE with "+strings.ToUpper(name)+"(), which would refer to AT's query for the row images", RemedyArgument)
			}
		case "current_time", "current_date", "current_timestamp":
			repeatable = false
		case "random", "randomblob", "last_insert_rowid":
			if isCall {
				repeatable = false
			}
		default:
			argsBeforeTime, isDateFunction := sqliteDateFunctions[name]
			if repeatable && isDateFunction && isCall && w.readsClock(i+2, argsBeforeTime) {
				repeatable = false
			}
		}
	}
	return repeatable, nil
}

// readsClock reports whether a call of one of the sqliteDateFunctions reads the clock. Its arguments begin at token i,
// and argsBeforeTime is the number of arguments before the time argument.
func (w *walker) readsClock(i, argsBeforeTime int) bool {
	depth := w.tokens[i-1].depth + 1
	arguments := 0
	for ; i < len(w.tokens) && w.tokens[i].depth >= depth; i++ {
		if arguments == 0 {
			arguments = 1
		}
		if w.tokens[i].depth == depth && w.punct(i, ',') {
			arguments++
		}
		if w.tokens[i].kind == tokenString && strings.EqualFold(w.text(i), "'now'") {
			return true
		}
	}
	return arguments <= argsBeforeTime
}

// sqliteReadOnlyPragmas is the set of PRAGMAs that take an argument, but change nothing.
var sqliteReadOnlyPragmas = map[string]bool{
	"table_info": true, "table_xinfo": true, "table_list": true, "index_list": true, "index_info": true,
	"index_xinfo": true, "foreign_key_list": true, "foreign_key_check": true, "integrity_check": true, "quick_check": true,
}

// sqlitePragma is the rule for PRAGMA. It accepts a PRAGMA without an argument and the sqliteReadOnlyPragmas, and refuses all
// others.
func sqlitePragma(w *walker) error {
	w.st.Kind = Local
	w.at++
	name, err := w.identifier("a name")
	if err != nil {
		return err
	}
	if w.acceptPunct('.') { // The first name was the schema.
		name, err = w.identifier("a name")
		if err != nil {
			return err
		}
	}
	hasArgument := w.at < len(w.tokens)
	isReadOnly := w.punct(w.at, '(') && sqliteReadOnlyPragmas[strings.ToLower(name)]
	if hasArgument && !isReadOnly {
		return Refuse("a PRAGMA that changes a setting", RemedyOutside)
	}
	return nil
}
