package sqlparse

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Parse parses one statement of SQLite or PostgreSQL. For MySQL, use package tidb.
//
// It fails with ErrSyntax if the text does not parse, and with ErrUnsupported (an *Unsupported) if AT cannot protect
// the statement. The result depends only on the arguments, and Parse is safe for concurrent use.
func Parse(d schema.Dialect, sql string) (*Statement, error) {
	if d == schema.MySQL {
		return nil, errors.New("parse: package tidb parses MySQL")
	}
	return parse(d, 0, sql, walk)
}

// Parser parses the statements of MySQL and MariaDB, as Parse does for the other databases. Its methods take the Mode
// of the session that will run the statement.
type Parser interface {
	Parse(sql string, mode Mode) (*Statement, error)
	// Names lists the tables that a statement names, and the functions and procedures that
	// it calls.
	Names(sql string, mode Mode) (tables, functions []string, err error)
}

// MySQL is the Parser for MySQL and MariaDB. Package tidb sets it when it is linked into the program. Otherwise it is
// nil, so that programs for other databases do not include that large package.
var MySQL Parser

// ParseBy is like Parse, but parses a MySQL statement with the given grammar. Package tidb calls it.
func ParseBy(g Grammar, mode Mode, sql string) (*Statement, error) {
	return parse(schema.MySQL, mode, sql, func(src *source, st *Statement) error { return g(newSource(src), st) })
}

// parse scans a statement and runs the grammar on it. It then adds the information that comes from the tokens alone,
// such as Facts and Equalities.
func parse(d schema.Dialect, mode Mode, sql string, grammar func(*source, *Statement) error) (*Statement, error) {
	src, err := scanIn(d, mode, sql)
	if err != nil {
		return nil, err
	}
	st := &Statement{Params: src.params, Shuffled: src.shuffled, Calls: src.calls()}
	if !src.isOneOf(0, []string{"SHOW", "EXPLAIN", "DESCRIBE", "DESC", "LOCK", "FETCH", "MOVE", "DROP"}) {
		st.Relations = src.relations()
	}
	if len(src.namedParams) > 0 {
		st.Names = make([]string, src.params)
		for name, number := range src.namedParams {
			if _, err := strconv.Atoi(name[1:]); err != nil { // a number, as in $1, does not count as a name
				st.Names[number-1] = name[1:]
			}
		}
	}

	if err := grammar(src, st); err != nil {
		return wrapRefused(src.dialect, sql, err) // On PostgreSQL, AT may still be able to run a refused statement inside a larger query.
	}
	st.Facts = src.facts(st.Kind)
	if src.supportsReturning && st.Conflict == Change {
		// Also provide the Wrapped form of a PostgreSQL upsert, in case its values
		// are not known beforehand. In that form, AT runs the statement inside a
		// larger query that also reads the old rows.
		if wrapped, err := wrap(src.dialect, sql); err == nil && wrapped != nil {
			st.Wrapped = wrapped.Wrapped
		}
	}

	// Add the details that depend on the kind of statement and on its number of tables.
	switch {
	case st.Kind == Read || st.Kind == Local:
	case st.Table == "":
		return nil, fmt.Errorf("%w: the table's name is empty", ErrSyntax)
	case st.Kind == Insert:
		st.insertText = sql[:src.tokens[len(src.tokens)-1].end]
		st.rules = src.dialect
		selectAt := src.indexOfTopLevelWord(0, "SELECT")
		if d == schema.MySQL && selectAt >= 0 {
			st.Listed = walker{source: src, st: st, at: selectAt}.selectList()
		}
	case st.Joined == nil: // a statement on one table
		clauses, firstClause := src.findClauses(0)
		w := &walker{source: src, st: st}
		w.readEqualities(clauses[sectionWhere])
		st.Deltas = w.deltas(firstClause)
		if st.Kind == Update {
			st.Conditions = w.conditions(clauses[sectionWhere])
		}
	case len(st.Joined.Tables) == 0: // It uses other tables, but changes only st.Table.
		src.setEqualities(st)
	default:
		src.setEqualities(st.Joined.Tables...)
	}
	return st, nil
}

// CheckRows checks that each row of an INSERT has one value for each column. Without a column list, all rows must have
// the same length.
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
