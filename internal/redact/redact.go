// Package redact removes the values of rows from the text of an error, for logs and spans. Names of tables, columns and
// constraints stay.
//
// It works on text, because the coordinator has nothing else, and must also handle what earlier releases of the SDK
// send. A value may contain anything, so its end cannot be found: the text is cut where the first value may begin.
package redact

import (
	"regexp"
	"strings"
)

// Mark stands for what was removed.
const Mark = "[redacted]"

// A rule finds the first place where a value may begin, or returns -1. kept is what is worth keeping of the rest.
type rule func(text string) (at int, kept string)

var rules = []rule{changedRow, conversion, mysqlError, postgresError}

// Text returns the text of an error without the values of rows.
func Text(text string) string {
	text, _, _ = strings.Cut(text, "\nqiao-rows-v") // the report of package rowdiff
	text = jsonNumber.ReplaceAllString(text, "$1 "+Mark)
	first, rest := -1, ""
	for _, find := range rules {
		if at, kept := find(text); at >= 0 && (first < 0 || at < first) {
			first = at
			rest = kept
		}
	}
	if first < 0 {
		return text
	}
	return text[:first] + Mark + rest
}

// Error returns err, or an error with its redacted text if that differs.
func Error(err error) error {
	if _, done := err.(redacted); done || err == nil { // a second pass would remove the names that follow a Mark
		return err
	}
	whole := err.Error()
	if text := Text(whole); text != whole {
		return redacted{text, err}
	}
	return err
}

// redacted keeps the cause for log handlers that match errors. It hides any other method, such as Format.
type redacted struct {
	text  string
	cause error
}

func (r redacted) Error() string { return r.text }
func (r redacted) Unwrap() error { return r.cause }

var (
	// rowStart and rowColumn are parts of image.Difference.String.
	rowStart  = regexp.MustCompile(`\btable [^\n]*?, row `)
	rowColumn = regexp.MustCompile(`^[^\n]*?(, column \S+): expected `)

	// conversionStart precedes the reason why a value cannot be converted, in AT or in the standard library.
	conversionStart = regexp.MustCompile(`does not take a recorded value |does not fit the column's type: |` +
		`undo record cannot be decoded: |only Java reads: table \S+: |\bcolumn \S+ \([^\n]*?\): |` +
		`converting driver\.Value type \S+ |strconv\.\w+: parsing |\bparsing time `)
	jsonNumber = regexp.MustCompile(`(cannot unmarshal number) -?\d\S*`)
)

func changedRow(text string) (at int, kept string) {
	at = endOf(rowStart, text)
	if at < 0 {
		return at, ""
	}
	if column := rowColumn.FindStringSubmatch(text[at:]); column != nil {
		kept = column[1]
	}
	return at, kept
}

func conversion(text string) (at int, kept string) { return endOf(conversionStart, text), "" }

// endOf returns the end of the first match, or -1.
func endOf(pattern *regexp.Regexp, text string) int {
	if match := pattern.FindStringIndex(text); match != nil {
		return match[1]
	}
	return -1
}
