package redact

import (
	"regexp"
	"slices"
	"strings"
)

// This file has the rules that remove row values from database errors before they
// are logged. A rule returns the offset at which the text must be cut, or -1, and a
// harmless part of the rest that is kept.
//
// A database's error message may be in any language or come from a trigger, so
// values cannot be recognized in it. A message is therefore kept only if its error
// code is known never to include values.

// namesOnlyClasses lists the SQLSTATE classes whose messages contain names but no values: errors about connections,
// transactions, privileges, names, resources and locks.
var namesOnlyClasses = []string{"08", "0A", "25", "28", "3D", "3F", "40", "42", "53", "54", "55", "57", "58", "70", "XA"}

// namesOnlyNumbers lists the MySQL errors of other classes that quote no value. They report a full disk or table, too
// many connections, a NOT NULL violation, a lock wait, a value out of range, a read-only server, a missing default, a
// value that is too long, a foreign key violation, a time limit, or a CHECK violation.
var namesOnlyNumbers = []string{
	"1021", "1040", "1048", "1114", "1205", "1264", "1290", "1364", "1406", "1451", "1452", "1836", "3024", "3572", "3819", "4025",
}

var (
	// mysqlStart matches a prefix such as "Error 1062 (23000): ". It captures the
	// number and the SQLSTATE's class.
	mysqlStart = regexp.MustCompile(`\bError (\d{4})(?: \((\w\w)\w{3}\))?: `)
	mysqlKey   = regexp.MustCompile(`'( for key '[\w.]+')(?: \(\w+\))?$`)

	postgresStart = regexp.MustCompile(`\b(?:ERROR|pq): `)
	// postgresState matches the SQLSTATE that pgx, bun's pgdriver and lib/pq append to a message.
	postgresState = regexp.MustCompile(` \((?:SQLSTATE[ =])?([0-9A-Z]{5})\)`)
)

// mysqlRule is the rule for MySQL errors. It keeps the name of a violated unique key.
func mysqlRule(text string) (at int, kept string) {
	for _, match := range mysqlStart.FindAllStringSubmatchIndex(text, -1) {
		number := text[match[2]:match[3]]
		class := "" // the first two characters of the SQLSTATE, if the message has one
		if match[4] >= 0 {
			class = text[match[4]:match[5]]
		}
		// A syntax error quotes the statement, and SIGNAL may use any class.
		mayQuoteValues := number == "1064" || number == "1644"
		namesOnly := slices.Contains(namesOnlyNumbers, number) || (slices.Contains(namesOnlyClasses, class) && !mayQuoteValues)
		if namesOnly {
			continue
		}
		if key := mysqlKey.FindStringSubmatch(text[match[1]:]); key != nil {
			kept = key[1]
		}
		return match[1], kept
	}
	return -1, ""
}

// postgresRule is the rule for PostgreSQL errors. It keeps the SQLSTATE.
func postgresRule(text string) (at int, kept string) {
	at = endOf(postgresStart, text)
	if at < 0 {
		return at, ""
	}
	states := postgresState.FindAllStringSubmatch(text[at:], -1)
	if len(states) == 0 { // an older lib/pq, or a truncated message; PostgreSQL's own messages put values in quotes
		if quote := strings.IndexAny(text[at:], `"'«»„“`); quote >= 0 {
			return at + quote, ""
		}
		return -1, ""
	}
	for _, state := range slices.Backward(states) {
		// Class 23 is for violated constraints. Their values are in the error's detail, which the drivers do not print.
		class := state[1][:2]
		namesOnly := class == "23" || slices.Contains(namesOnlyClasses, class)
		isSyntaxError := state[1] == "42601" // quotes the statement
		if isSyntaxError || !namesOnly {
			return at, state[0]
		}
	}
	return -1, ""
}
