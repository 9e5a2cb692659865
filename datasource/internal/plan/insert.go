package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// To undo an INSERT, AT must find the rows that it has created. This file chooses
// the strategy for that. If the choice needs information from the database, the plan
// gets a preliminary strategy: EvaluateKeys, AskZero or SelectRows. The executor
// then fetches the information, and passes it to WithRows, WithZeroKey or
// WithSelected, which "refine" the plan. A target is the table that the statement
// changes, and a refusal is the error with which AT rejects a statement.

// Position locates a value in the VALUES list of an INSERT. Both indexes start at 0.
type Position struct{ Row, Column int }

// InsertColumns returns the columns that the values of an INSERT are assigned to: the statement's column list, or else
// the table's columns.
func (t Target) InsertColumns() []string {
	if t.Statement.Columns != nil {
		return t.Statement.Columns
	}
	return t.Table.InsertColumns()
}

// WithRows refines an EvaluateKeys plan. rows holds the rows of the INSERT with the computed values in place of the
// expressions. Expressions that the database could not evaluate alone may remain.
func (p Plan) WithRows(rows [][]sqlparse.Value) (Plan, error) {
	t := p.Targets[0]
	st := *t.Statement
	st.Rows = rows
	t.Statement = &st
	p.Targets = []Target{t}
	p.evaluated = true
	return p.chooseInsertStrategy()
}

// WithZeroKey refines an AskZero plan. stored is true if the session stores 0 in an AUTO_INCREMENT column, instead of
// generating a key.
func (p Plan) WithZeroKey(stored bool) (Plan, error) {
	p.zeroKnown = true
	p.zeroIsKey = stored
	return p.chooseInsertStrategy()
}

// WithSelected refines a SelectRows plan with the result of the INSERT's query. The statement is then planned as if it
// listed these rows in VALUES. Only the columns of the primary key and of unique indexes are used.
func (p Plan) WithSelected(result [][]any) (Plan, error) {
	t := p.Targets[0]
	columns := t.InsertColumns()
	if len(result) > 0 && len(result[0]) != len(columns) {
		return p, fmt.Errorf("%w: table %s: the query gives %d columns where %d are due", ErrColumns, t.Table.Name, len(result[0]), len(columns))
	}
	rows := make([][]sqlparse.Value, len(result))
	for i := range rows {
		rows[i] = make([]sqlparse.Value, len(columns))
	}
	for j, name := range columns {
		if !t.Table.IsUnique(name) && !t.Table.IsKey(name) {
			continue
		}
		c, _ := t.Table.Column(name)
		for i, row := range result {
			rows[i][j] = p.toLiteral(c, row[j])
			if t.Statement.Selected.Varies(j, len(row)) {
				rows[i][j] = sqlparse.Value{Kind: sqlparse.ValueExpr}
			}
		}
	}
	p.selected = true
	return p.WithRows(rows)
}

// toLiteral converts a value from the driver into the constant that column c will store, as far as that can be predicted.
func (p Plan) toLiteral(c schema.Column, value any) sqlparse.Value {
	if value == nil {
		return sqlparse.Value{Kind: sqlparse.ValueNull}
	}
	_, isTime := value.(time.Time)
	if typed, err := p.Dialect.Typed(c, value); err == nil && !isTime {
		value = image.Arg(p.Dialect.ID(), c, typed)
	} else if b, ok := value.([]byte); ok {
		value = string(b)
	}
	return sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: value}
}

// chooseInsertStrategy chooses the strategy of an INSERT. It is called again after each refinement.
func (p Plan) chooseInsertStrategy() (Plan, error) {
	t := p.Targets[0]
	st := t.Statement
	hasReturning := t.Statement.Head != "" // Head is the text up to the point where AT can add RETURNING columns.
	p.Expressions = nil
	if st.Text != "" && !hasReturning && !p.evaluated { // Text is set only if VALUES contains an expression.
		p.Expressions = keyExpressions(t)
	}
	switch {
	case len(p.Expressions) > 0:
		p.Strategy = EvaluateKeys
	case t.keyless():
		return p.planKeylessInsert()
	case st.Selected != nil && !hasReturning && !p.selected:
		return p.planInsertSelect()
	case st.Conflict != 0:
		return p.planUpsert()
	case !hasReturning:
		return p.planInsertByKeys()
	case p.Dialect.Capabilities().ReturnsImages && t.View == nil:
		p.Strategy = Returning
	default:
		p.Strategy = InsertReturning
	}
	return p, nil
}

// keyExpressions returns the positions of the SQL expressions whose values AT needs in order to find the rows of an
// INSERT. These are the expressions in primary key columns, in unique columns of an upsert, and in all columns of a
// table without a key.
func keyExpressions(t Target) (all []Position) {
	columns := t.InsertColumns()
	for i, row := range t.Statement.Rows {
		for j, v := range row[:min(len(row), len(columns))] {
			if v.Expr.SQL != "" && t.FindsRowsBy(columns[j]) {
				all = append(all, Position{Row: i, Column: j})
			}
		}
	}
	return all
}

// FindsRowsBy reports whether AT needs the value of a column in order to find the rows of an INSERT.
func (t Target) FindsRowsBy(column string) bool {
	if t.keyless() || t.Table.IsKey(column) {
		return true
	}
	isUpsert := t.Statement.Conflict != 0
	return isUpsert && t.Table.IsUnique(column)
}

// planInsertSelect chooses the strategy of an INSERT … SELECT without RETURNING. A plain INSERT with generated keys uses
// InsertByRange. Otherwise the query must run twice, so a query that may return different rows each time is refused.
func (p Plan) planInsertSelect() (Plan, error) {
	t := p.Targets[0]
	// Once names a construct that must not run twice, such as RAND(). Choice names a
	// clause that may select other rows in a second run, such as LIMIT.
	volatile := t.Statement.Selected.Once
	if t.Statement.Conflict != 0 {
		volatile = cmp.Or(volatile, t.Statement.Selected.Choice)
	} else {
		p.Generated = omittedAutoIncrementIndex(t)
		if p.Generated >= 0 {
			p.Strategy = InsertByRange
			return p, nil
		}
	}
	p.Strategy = SelectRows
	if volatile != "" {
		return p, sqlparse.Refuse(
			fmt.Sprintf("an INSERT … SELECT into table %s with %s, which may give other rows than were looked up before", t.Table.Name, volatile),
			sqlparse.RemedyValues)
	}
	return p, nil
}

// omittedAutoIncrementIndex returns the position within the primary key of an auto-increment column that the INSERT omits, or
// -1.
func omittedAutoIncrementIndex(t Target) int {
	return slices.IndexFunc(t.Table.PrimaryKey, func(name string) bool {
		c, _ := t.Table.Column(name)
		return c.AutoIncrement && !containsFold(t.InsertColumns(), name)
	})
}

// planInsertByKeys plans InsertByKeys. It falls back to InsertByRange if the new rows can be found only by their
// generated key.
func (p Plan) planInsertByKeys() (_ Plan, err error) {
	t := p.Targets[0]
	p.Strategy = InsertByKeys
	p.Keys, p.Generated, err = p.insertedKeys(t)
	if err != nil {
		isPlainInsert := t.Statement.Conflict == 0
		if isPlainInsert && p.Dialect.Capabilities().AutoIncrement && omittedAutoIncrementIndex(t) >= 0 {
			// InsertByRange does not need the other columns of the key, so it does not matter that they are unknown.
			p.Strategy = InsertByRange
			p.Generated = omittedAutoIncrementIndex(t)
			return p, nil
		}
		return p, err
	}
	if p.selected && p.Generated >= 0 {
		// The server does not know the number of rows of an INSERT … SELECT in advance, so the generated keys may have
		// gaps.
		p.Strategy = InsertByRange
	}
	return p, nil
}

// insertedKeys returns the primary key of each row of an INSERT. generated is the position of the key column that the
// database generates, or -1. That column must be generated for all rows or for none.
func (p Plan) insertedKeys(t Target) (keys [][]any, generated int, err error) {
	generated = -1
	for i, row := range t.Statement.Rows {
		key, err := p.rowKey(t, row)
		if err != nil {
			return nil, 0, err
		}
		for j, name := range t.Table.PrimaryKey {
			// The first row decides which column is generated. All other rows must agree with it.
			isGenerated := key[j] == nil
			if isGenerated && i == 0 {
				generated = j
			} else if isGenerated != (generated == j) {
				return nil, 0, keyUnknownError(name, "some rows give it and some leave it to the database")
			}
		}
		keys = append(keys, key)
	}
	return keys, generated, nil
}

// rowKey returns the primary key of a new row, with nil for a column that the database generates.
func (p Plan) rowKey(t Target, row []sqlparse.Value) (key []any, err error) {
	key = make([]any, len(t.Table.PrimaryKey))
	for i, name := range t.Table.PrimaryKey {
		c, _ := t.Table.Column(name)
		key[i], err = p.keyValue(c, valueOf(t.InsertColumns(), row, name))
		if err != nil {
			return nil, err
		}
	}
	return key, nil
}

// valueOf returns the value that a row of an INSERT gives to the named column. An omitted column has the value DEFAULT.
func valueOf(columns []string, row []sqlparse.Value, name string) sqlparse.Value {
	for i, column := range columns[:min(len(columns), len(row))] {
		if strings.EqualFold(column, name) {
			return row[i]
		}
	}
	return sqlparse.Value{Kind: sqlparse.ValueDefault}
}

// keyValue returns the value that a new row will have in the primary key column c, or nil if the database generates it.
func (p Plan) keyValue(c schema.Column, v sqlparse.Value) (any, error) {
	value := p.Given(v)
	if v.Kind == sqlparse.ValueDefault {
		value = c.Default
	}
	_, isTime := value.(time.Time)
	switch {
	case v.Kind == sqlparse.ValueExpr:
		return nil, keyUnknownError(c.Name, "it is computed by the database; compute it first and pass it as an argument")
	case value == nil && !c.AutoIncrement:
		return nil, keyUnknownError(c.Name, "the statement does not give it")
	case value == nil || p.zeroGeneratesKey(c, value):
		return nil, nil
	case isTime || p.Dialect.Capabilities().DynamicTypes:
		return value, nil // The lookup passes the value through the driver, just as the INSERT does.
	}
	stored, err := p.Dialect.Stored(c, value)
	if err != nil {
		return nil, keyUnknownError(c.Name, err.Error())
	}
	return stored, nil
}

// zeroGeneratesKey reports whether value is a 0 in an AUTO_INCREMENT column that makes the server generate a key.
func (p Plan) zeroGeneratesKey(c schema.Column, value any) bool {
	if !c.AutoIncrement || !p.Dialect.Capabilities().AutoIncrement || p.zeroIsKey {
		return false
	}
	typed, err := p.Dialect.Typed(c, value)
	return err == nil && image.Equal(typed, int64(0))
}

// keyUnknownError returns the refusal for an INSERT whose value in a primary key column cannot be determined.
func keyUnknownError(column, why string) error {
	return sqlparse.Refuse(fmt.Sprintf("%v: column %s: %s", ErrKeyUnknown, column, why),
		"give every row an explicit key, leave all of them to AUTO_INCREMENT, or add RETURNING "+column+", which MySQL alone does not know")
}
