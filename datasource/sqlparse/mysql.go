package sqlparse

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Mode holds the settings of a MySQL or MariaDB session that affect how quoted text is scanned. They come from sql_mode
// and the client's character set. The zero value is the server's default behaviour. Other dialects ignore the Mode.
type Mode uint8

// The bits of a Mode.
const (
	ANSIQuotes       Mode = 1 << iota // ANSI_QUOTES: "orders" is a name, not a string
	PlainBackslashes                  // NO_BACKSLASH_ESCAPES: 'C:\' is a complete string
)

// modeCount is the number of distinct Mode values.
const modeCount = (ANSIQuotes | PlainBackslashes | charsetBits) + 1

// SessionMode is an SQL expression whose value ModeOf converts to the session's Mode.
const SessionMode = "CONCAT(@@sql_mode, ',', @@character_set_client)"

// DependsOnMode reports whether the Mode can affect where a quoted string or name in sql ends.
func DependsOnMode(sql string) bool { return strings.Contains(sql, `\`) || dependsOnCharset(sql) }

// modesFor returns one Mode for each way in which different sessions might tokenize sql. It is for callers that do not
// know the session's Mode.
func modesFor(d schema.Dialect, sql string) (all []Mode) {
	if d != schema.MySQL {
		return []Mode{0}
	}
	var relevantBits Mode
	if strings.Contains(sql, `"`) {
		relevantBits |= ANSIQuotes
	}
	if strings.Contains(sql, `\`) {
		relevantBits |= PlainBackslashes
	}
	if dependsOnCharset(sql) {
		relevantBits |= charsetBits
	}
	for mode := range modeCount {
		if mode&^relevantBits == 0 { // mode has no bits other than the relevant ones
			all = append(all, mode)
		}
	}
	return all
}

// ModeOf returns the Mode for a value of SessionMode. It also accepts the value of sql_mode alone.
func ModeOf(variable string) (m Mode) {
	for name := range strings.SplitSeq(variable, ",") {
		switch name := strings.ToUpper(name); name {
		case "ANSI_QUOTES":
			m |= ANSIQuotes
		case "NO_BACKSLASH_ESCAPES":
			m |= PlainBackslashes
		default:
			m |= charsets[name]
		}
	}
	return m
}

// mysql holds the dialect of MySQL and MariaDB for each Mode. These dialects have no statement rules, because package
// tidb parses the statements.
var mysql = func() (all [modeCount]*dialect) {
	for mode := range modeCount {
		text := escapedStringScanner
		if mode&PlainBackslashes != 0 {
			text = func(closing byte) func(*scanner) error { return quotedScanner(tokenString, closing) }
		}
		double := text('"')
		if mode&ANSIQuotes != 0 {
			double = quotedScanner(tokenQuoted, '"')
		}
		all[mode] = &dialect{
			Dialect: schema.MySQL, mode: mode, subqueriesReadSnapshot: true, updatesJoins: true, clientCharsets: true,
			userVariables: true, executableComments: true,
			pipesAreOr: true, backslashEscapes: mode&PlainBackslashes == 0,
			scanByFirstByte: map[byte]func(*scanner) error{
				'\'': text('\''), '"': double, '`': quotedScanner(tokenQuoted, '`'),
				'-': mysqlLineComment, '/': mysqlComment, '#': func(s *scanner) error { return s.skipLine("\n") },
				'?': (*scanner).placeholder,
			},
			clauseStarts: commonClauses,
		}
	}
	return all
}()

// commonClauses lists the clause keywords of MySQL and SQLite. Some of these words can also be names there, so the
// words after them are checked too.
var commonClauses = map[string][]clauseStart{
	"WHERE":     {{sectionWhere, nil}},
	"ORDER":     {{sectionOrder, []string{"BY"}}},
	"GROUP":     {{sectionGroup, []string{"BY"}}},
	"LIMIT":     {{sectionLimit, nil}},
	"FOR":       {{sectionLock, []string{"UPDATE"}}, {sectionLock, []string{"SHARE"}}},
	"LOCK":      {{sectionLock, []string{"IN"}}},
	"RETURNING": {{sectionReturning, nil}},
	"INTO":      {{sectionInto, nil}},
	"HAVING":    {{sectionOther, nil}},
	"PROCEDURE": {{sectionOther, nil}},
	"WINDOW":    {{sectionOther, []string{"", "AS"}}},
}

// mysqlLineComment scans a "--" comment or a minus sign. In MySQL, "--" begins a comment only if whitespace follows, so
// "a--1" is arithmetic.
func mysqlLineComment(s *scanner) error {
	rest := s.sql[s.at:]
	if strings.HasPrefix(rest, "--") && (len(rest) == 2 || rest[2] <= ' ' || rest[2] == 0x7f) {
		return s.skipLine("\n")
	}
	return s.punctuation()
}

// mysqlComment scans a /* … */ comment. It refuses executable comments such as /*! … */, because the server's product
// and version decide whether their text runs.
func mysqlComment(s *scanner) error {
	for _, mark := range []string{"/*!", "/*M!", "/*T!"} {
		if strings.HasPrefix(s.sql[s.at:], mark) {
			return Refuse("a comment that the server may execute (/*! … */)", "write its text without the comment")
		}
	}
	return s.comment()
}
