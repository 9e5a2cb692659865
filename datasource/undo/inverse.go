package undo

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Statement is SQL and its arguments.
type Statement struct {
	SQL  string
	Args []any
}

// Inverse returns a single statement that undoes a change to rows of one table. For an INSERT, rows are the inserted
// rows. For an UPDATE or DELETE, they are the rows as they were before.
//
// The statement's SQL is empty if there is nothing to write. Generated columns, which Java's images may include, are
// left for the database to compute. An error means that the rows do not fit the table.
func Inverse(d schema.Dialect, t *schema.Table, kind sqlparse.Kind, rows []image.Row) (Statement, error) {
	if len(rows) == 0 {
		return Statement{}, nil
	}
	builders, known := dialects[d]
	if !known {
		return Statement{}, fmt.Errorf("cannot restore rows in %v", d)
	}
	set, err := newRowSet(d, t, rows, rows)
	if err != nil {
		return Statement{}, err
	}
	if kind == sqlparse.Insert {
		where, args := image.WhereKeys(d, t, set.keys, 1 /* first placeholder */)
		return Statement{SQL: "DELETE FROM " + t.Quoted(d) + " WHERE " + where, Args: args}, nil
	}
	if err := set.chooseColumns(kind); err != nil {
		return Statement{}, err
	}
	switch {
	case kind == sqlparse.Delete:
		return builders.insert(set), nil
	case kind != sqlparse.Update:
		return Statement{}, fmt.Errorf("kind %d of table %s has no inverse", kind, t.Name)
	case len(set.columns) == 0: // the image contains only the key
		return Statement{}, nil
	}
	return builders.update(set), nil
}

// rowSet holds the rows that one undo statement writes.
type rowSet struct {
	dialect schema.Dialect
	table   *schema.Table
	rows    []image.Row
	keys    [][]any
	// columns lists the columns to write, and fieldIndexes holds the index of each column within a row.
	columns      []schema.Column
	fieldIndexes []int
}

// newRowSet returns a rowSet without columns. Each of rows is found by the key of the row at the same position in keyed.
func newRowSet(d schema.Dialect, t *schema.Table, rows, keyed []image.Row) (*rowSet, error) {
	set := &rowSet{dialect: d, table: t, rows: rows, keys: make([][]any, len(rows))}
	for i, row := range keyed {
		key, err := row.Key(t)
		if err != nil {
			return nil, err
		}
		for _, f := range key {
			set.keys[i] = append(set.keys[i], f.Value)
		}
	}
	return set, nil
}

// chooseColumns determines the columns that the undo statement writes. It also checks that all rows have the same
// columns.
func (s *rowSet) chooseColumns(kind sqlparse.Kind) error {
	for i, f := range s.rows[0] {
		c, ok := s.table.Column(f.Name)
		if !ok {
			return fmt.Errorf("table %s has lost the column %s since the undo record was written", s.table.Name, f.Name)
		}
		isUnassignable := kind == sqlparse.Update && (s.table.IsKey(f.Name) || c.Identity)
		if c.Generated || isUnassignable {
			// These columns are computed, or the UPDATE cannot have changed them.
			continue
		}
		s.columns = append(s.columns, c)
		s.fieldIndexes = append(s.fieldIndexes, i)
	}
	sameName := func(a, b image.Field) bool { return a.Name == b.Name }
	for _, row := range s.rows {
		if !slices.EqualFunc(s.rows[0], row, sameName) {
			return fmt.Errorf("%w: the rows of table %s have different columns", ErrUndecodable, s.table.Name)
		}
	}
	return nil
}

func (s *rowSet) value(row, column int) any { return s.rows[row][s.fieldIndexes[column]].Value }

func (s *rowSet) columnList() string {
	names := make([]string, len(s.columns))
	for i, c := range s.columns {
		names[i] = s.dialect.Quote(c.Name)
	}
	return strings.Join(names, ", ")
}

// valueSyntax builds the undo statements for MySQL and SQLite, which pass each value as a separate argument. Its fields
// supply the SQL around the placeholders.
type valueSyntax struct {
	// assigned returns the placeholder for a value that is assigned directly to the column. operand returns the
	// placeholder for a value inside an expression.
	assigned, operand func(c schema.Column, v any) string
	// computed wraps an expression that is assigned to the column.
	computed func(c schema.Column, expression string) string
}

var plainValues = valueSyntax{
	assigned: func(schema.Column, any) string { return "?" },
	operand:  func(schema.Column, any) string { return "?" },
	computed: func(_ schema.Column, expression string) string { return expression },
}

// insert builds the INSERT that restores deleted rows.
func (v valueSyntax) insert(s *rowSet) Statement {
	var st Statement
	var b strings.Builder
	b.WriteString("INSERT INTO " + s.table.Quoted(s.dialect) + " (" + s.columnList() + ") VALUES ")
	for row := range s.rows {
		separator := "("
		if row > 0 {
			separator = ", ("
		}
		for i, c := range s.columns {
			value := image.Arg(s.dialect, c, s.value(row, i))
			b.WriteString(separator + v.assigned(c, value))
			separator = ", "
			st.Args = append(st.Args, value)
		}
		b.WriteString(")")
	}
	st.SQL = b.String()
	return st
}

// update builds one UPDATE that restores all rows. With several rows, each column is set to a CASE expression that
// picks the value by the row's key.
func (v valueSyntax) update(s *rowSet) Statement {
	var st Statement
	set := make([]string, len(s.columns))
	for i, c := range s.columns {
		if len(s.rows) == 1 {
			value := image.Arg(s.dialect, c, s.value(0, i))
			set[i] = s.dialect.Quote(c.Name) + " = " + v.assigned(c, value)
			st.Args = append(st.Args, value)
			continue
		}
		var b strings.Builder
		caseOnKey := s.hasIntegerKeys()
		if caseOnKey {
			b.WriteString(" " + s.dialect.Quote(s.table.PrimaryKey[0]))
		}
		for row := range s.rows {
			where, key := image.WhereKeys(s.dialect, s.table, s.keys[row:row+1], 1 /* first placeholder */)
			if caseOnKey {
				where = "?"
			}
			st.Args = append(st.Args, key...)
			result := "NULL" // a literal, because a NULL argument would have no type
			if value := image.Arg(s.dialect, c, s.value(row, i)); value != nil {
				result = v.operand(c, value)
				st.Args = append(st.Args, value)
			}
			b.WriteString(" WHEN " + where + " THEN " + result)
		}
		set[i] = s.dialect.Quote(c.Name) + " = " + v.computed(c, "CASE"+b.String()+" END")
	}
	where, args := image.WhereKeys(s.dialect, s.table, s.keys, 1 /* first placeholder */)
	st.SQL = "UPDATE " + s.table.Quoted(s.dialect) + " SET " + strings.Join(set, ", ") + " WHERE " + where
	st.Args = append(st.Args, args...)
	return st
}

// hasIntegerKeys reports whether each key is a single integer. update can then write "CASE id WHEN ? THEN …", which is
// several times faster than a full condition for each row.
func (s *rowSet) hasIntegerKeys() bool {
	if len(s.table.PrimaryKey) != 1 {
		return false
	}
	for _, key := range s.keys {
		if _, isInteger := key[0].(int64); !isInteger {
			return false
		}
	}
	return true
}
