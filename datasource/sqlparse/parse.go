package sqlparse

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Parse reduces one statement of SQLite or PostgreSQL; MySQL's are for package tidb. It
// fails with ErrSyntax when the text does not parse, and with ErrUnsupported (an
// *Unsupported) when AT cannot protect what it does. It is a function of its arguments
// only, and safe to call from several goroutines.
func Parse(d schema.Dialect, sql string) (*Statement, error) {
	if d == schema.MySQL {
		return nil, errors.New("parse: package tidb parses MySQL")
	}
	return parse(d, 0, sql, walk)
}

// Parser reduces the statements of MySQL and MariaDB, as Parse does, for a session that is
// in a Mode.
type Parser interface {
	Parse(sql string, mode Mode) (*Statement, error)
	// Names lists the tables that a statement names, and the functions and procedures that
	// it calls.
	Names(sql string, mode Mode) (tables, functions []string, err error)
}

// MySQL is the Parser in programs that have package tidb, which sets it. Others do without
// its size.
var MySQL Parser

// ParseBy is Parse for MySQL, whose grammar is elsewhere.
func ParseBy(g Grammar, mode Mode, sql string) (*Statement, error) {
	return parse(schema.MySQL, mode, sql, func(src *source, st *Statement) error { return g(newSource(src), st) })
}

func parse(d schema.Dialect, mode Mode, sql string, grammar func(*source, *Statement) error) (*Statement, error) {
	rules, err := dialectOf(d, mode)
	if err != nil {
		return nil, err
	}
	src, err := scan(rules, sql)
	if err != nil {
		return nil, err
	}
	st := &Statement{Params: src.params, Shuffled: src.shuffled, Calls: src.calls()}
	if len(src.names) > 0 {
		st.Names = make([]string, src.params)
		for name, number := range src.names {
			if _, err := strconv.Atoi(name[1:]); err != nil {
				st.Names[number-1] = name[1:]
			}
		}
	}
	if err := grammar(src, st); err != nil {
		return wrapRefused(rules, sql, err)
	}
	st.Facts = src.facts(st.Kind)
	if rules.supportsReturning && st.Conflict == Change { // for one whose values are not known beforehand
		if wrapped, err := wrap(rules, sql); err == nil && wrapped != nil {
			st.Wrapped = wrapped.Wrapped
		}
	}
	switch {
	case st.Kind == Read || st.Kind == Local:
	case st.Table == "":
		return nil, fmt.Errorf("%w: the table's name is empty", ErrSyntax)
	case st.Kind == Insert:
		st.insert, st.rules = sql[:src.tokens[len(src.tokens)-1].end], rules
		if at := src.outerWord(0, "SELECT"); d == schema.MySQL && at >= 0 {
			st.Listed = walker{source: src, st: st, at: at}.selectList()
		}
	case st.Joined == nil:
		found, head := src.sections(0)
		w := &walker{source: src, st: st}
		w.readEqualities(found[sectionWhere])
		if st.Deltas = w.deltas(head); st.Kind == Update {
			st.Conditions = w.conditions(found[sectionWhere])
		}
	case len(st.Joined.Tables) == 0:
		src.setEqualities(st)
	default:
		src.setEqualities(st.Joined.Tables...)
	}
	return st, nil
}

// CheckRows sees that an INSERT's rows fit its columns.
func CheckRows(st *Statement) error {
	for i, row := range st.Rows {
		want := len(st.Rows[0])
		if st.Columns != nil {
			want = len(st.Columns)
		}
		if len(row) != want {
			return fmt.Errorf("%w: row %d of the INSERT has %d values where %d are due", ErrSyntax, i+1, len(row), want)
		}
	}
	return nil
}
