package sqlparse

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Mode is how a session of MySQL or MariaDB reads quotes, by its sql_mode and its character set.
type Mode uint8

// The bits of a Mode.
const (
	ANSIQuotes       Mode = 1 << iota // "orders" is a name
	PlainBackslashes                  // 'C:\' ends at its second quote
)

// modes is the number of Modes.
const modes = (ANSIQuotes | PlainBackslashes | charsetBits) + 1

// SessionMode is an SQL expression for what ModeOf reads.
const SessionMode = "CONCAT(@@sql_mode, ',', @@character_set_client)"

// DependsOnMode reports whether the quotes of a text may end elsewhere in another Mode.
func DependsOnMode(sql string) bool { return strings.Contains(sql, `\`) || dependsOnCharset(sql) }

// modesFor returns a Mode for each way in which sessions may cut a text into tokens.
func modesFor(d schema.Dialect, sql string) (all []Mode) {
	if d != schema.MySQL {
		return []Mode{0}
	}
	var matters Mode
	if strings.Contains(sql, `"`) {
		matters |= ANSIQuotes
	}
	if strings.Contains(sql, `\`) {
		matters |= PlainBackslashes
	}
	if dependsOnCharset(sql) {
		matters |= charsetBits
	}
	for mode := range modes {
		if mode&^matters == 0 {
			all = append(all, mode)
		}
	}
	return all
}

// ModeOf reads the value of SessionMode, or that of sql_mode alone.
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

// mysql has a table for each Mode. They have no statements: package tidb reads those of
// MySQL and MariaDB.
var mysql = func() (all [modes]*dialect) {
	for mode := range modes {
		text := escaping
		if mode&PlainBackslashes != 0 {
			text = func(closing byte) func(*scanner) error { return quoting(tokenString, closing) }
		}
		double := text('"')
		if mode&ANSIQuotes != 0 {
			double = quoting(tokenQuoted, '"')
		}
		all[mode] = &dialect{
			Dialect: schema.MySQL, mode: mode, snapshots: true, updatesJoins: true, clientCharsets: true,
			userVariables: true, executableComments: true,
			pipesAreOr: true, backslashEscapes: mode&PlainBackslashes == 0,
			begins: map[byte]func(*scanner) error{
				'\'': text('\''), '"': double, '`': quoting(tokenQuoted, '`'),
				'-': mysqlLineComment, '/': mysqlComment, '#': func(s *scanner) error { return s.skipLine("\n") },
				'?': (*scanner).placeholder,
			},
			clauses: commonClauses,
		}
	}
	return all
}()

// commonClauses are those of the dialects in which their words may be names as well.
var commonClauses = map[string][]opening{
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

// mysqlLineComment: "--" begins a comment only before a blank, and "a--1" is arithmetic.
func mysqlLineComment(s *scanner) error {
	rest := s.sql[s.at:]
	if strings.HasPrefix(rest, "--") && (len(rest) == 2 || rest[2] <= ' ' || rest[2] == 0x7f) {
		return s.skipLine("\n")
	}
	return s.punctuation()
}

// mysqlComment refuses comments whose text a server executes: whether it does depends on
// the server's kind and version.
func mysqlComment(s *scanner) error {
	for _, mark := range []string{"/*!", "/*M!", "/*T!"} {
		if strings.HasPrefix(s.sql[s.at:], mark) {
			return Refuse("a comment that the server may execute (/*! … */)", "write its text without the comment")
		}
	}
	return s.comment()
}
