package committed

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file finds the changed rows that collide with a written row in a unique index or an exclusion constraint. Global locks
// cover the plain values of unique indexes, but only those of rows that were written, or that a statement spells out.

// maxRowsByText limits the rows of an INSERT whose values a condition repeats.
const maxRowsByText = 100

// lacksLocks reports whether global locks do not cover a key's values.
func lacksLocks(key schema.UniqueKey) bool {
	return slices.ContainsFunc(key.Columns, func(c schema.UniqueColumn) bool { return c.Expression != "" || c.Operator != "" })
}

// rowParts returns SQL for the value of a stored column in one row. ok is false if that is unknown.
type rowParts func(c schema.Column) (_ []part, ok bool)

// partsOf returns the SQL of a catalogue's expression, with the values of row in place of the columns of t.
func (p *Plan) partsOf(t *schema.Table, sql string, row rowParts) (parts []part, ok bool) {
	tree, err := sqlparse.TreeOf(p.Dialect, 0, "SELECT WHERE "+sql)
	if err != nil || len(tree.Root.Blocks) != 1 || !tree.Root.Blocks[0].WhereClause.IsSelfContained() {
		return nil, false
	}
	parts = []part{textPart("(")}
	for _, term := range tree.Root.Blocks[0].WhereClause.Terms() {
		value, ok := []part{textPart(term.Text)}, true
		switch c, isColumn := t.Column(term.Column); {
		case isColumn && c.Generated:
			value, ok = p.partsOf(t, t.Expressions[c.Name], row)
			ok = ok && t.Expressions[c.Name] != ""
		case isColumn:
			value, ok = row(c)
		}
		if !ok {
			return nil, false
		}
		parts = append(parts, value...)
	}
	return append(parts, textPart(")")), true
}

// entryOf returns SQL for a row's entry in one column of an index.
func (p *Plan) entryOf(u schema.UniqueColumn) string {
	value := cmp.Or(u.Expression, p.Dialect.Quote(u.Name))
	switch {
	case u.Expression == "" && u.Folds != "":
		value = "lower(" + p.Dialect.Quote(u.Folds) + ")"
	case u.Prefix > 0:
		value = "LEFT(" + value + ", " + strconv.Itoa(u.Prefix) + ")"
	}
	if u.Collation != "" {
		value = "(" + value + ") COLLATE " + p.Dialect.Quote(u.Collation)
	}
	return value
}

// indexColumns returns the stored columns that a key uses in any way.
func (p *Plan) indexColumns(t *schema.Table, key schema.UniqueKey) (columns []schema.Column) {
	note := func(c schema.Column) ([]part, bool) {
		if !hasColumn(columns, c.Name) {
			columns = append(columns, c)
		}
		return nil, true
	}
	for _, u := range key.Columns {
		if c, isColumn := t.Column(u.Name); isColumn && !c.Generated {
			note(c)
		} else if _, ok := p.partsOf(t, p.entryOf(u), note); !ok {
			return t.Columns
		}
	}
	if key.Where != "" {
		p.partsOf(t, key.Where, note)
	}
	return columns
}

// collision returns the condition that the row of o has the same entry in a key as the written row. It leaves out the columns
// whose written values are unknown, and returns nil if that leaves none.
func (p *Plan) collision(o *occurrence, key schema.UniqueKey, written rowParts) (parts []part) {
	tested := func(c schema.Column) ([]part, bool) { return []part{{column: column{o, c.Name}}}, true }
	for _, u := range key.Columns {
		left, _ := p.partsOf(o.Table, p.entryOf(u), tested)
		right, known := p.partsOf(o.Table, p.entryOf(u), written)
		operator := cmp.Or(u.Operator, "=")
		if key.NullsEqual {
			operator = "IS NOT DISTINCT FROM"
		}
		if known {
			parts = slices.Concat(parts, []part{textPart(separator(len(parts), " AND "))}, left, []part{textPart(" " + operator + " ")}, right)
		}
	}
	for _, row := range []rowParts{tested, written} {
		if isIndexed, ok := p.partsOf(o.Table, key.Where, row); ok && key.Where != "" && parts != nil {
			parts = slices.Concat(parts, []part{textPart(" AND ")}, isIndexed)
		}
	}
	return parts
}

// addIndexed adds an occurrence for the rows of a key. Until it gets a condition, any change of the key's columns matters.
func (p *Plan) addIndexed(t *schema.Table, columns []schema.Column, parent *group) *occurrence {
	o := &occurrence{Relation: Relation{Kind: Table, Name: LockName(t), Table: t}, role: guessed, group: &group{parent: parent}}
	for _, c := range columns {
		o.columns = append(o.columns, c.Name)
	}
	p.occurrences = append(p.occurrences, o)
	return o
}

func (o *occurrence) constrainTo(parts []part) {
	c := &condition{usable: true, parts: parts}
	for _, p := range parts {
		if p.write == nil && !slices.Contains(c.columns, p.column) {
			c.columns = append(c.columns, p.column)
		}
	}
	o.constrain(c)
}

// addCollisionsWithImages makes the rows matter that collide with the rows that the changes have written.
func (p *Plan) addCollisionsWithImages(t *schema.Table, key schema.UniqueKey, changes []BranchChange) {
	columns := p.indexColumns(t, key)
	var written []version
	for _, c := range changes {
		if c.After != nil && (c.Before == nil || c.updates(t, func(name string) bool { return hasColumn(columns, name) })) {
			written = append(written, version{c, false})
		}
	}
	if len(written) == 0 {
		return
	}
	o := p.addIndexed(t, columns, nil)
	columns = slices.DeleteFunc(columns, func(c schema.Column) bool { return !p.hasValues(c, written) })
	alias := p.Dialect.Quote("qiao:written")
	collision := p.collision(o, key, func(c schema.Column) ([]part, bool) {
		return []part{textPart(alias + "." + p.Dialect.Quote(c.Name))}, hasColumn(columns, c.Name)
	})
	if collision == nil {
		return
	}
	rows, _ := distinctRows(written, columns)
	from := part{write: func(b *builder) {
		b.text("EXISTS (SELECT 1 FROM ")
		b.typedRows(t, columns, rows, 0)
		b.text(" AS ", alias, " WHERE ")
	}}
	o.constrainTo(slices.Concat([]part{from}, collision, []part{textPart(")")}))
}

// addCollisionsWithText makes the rows matter that collide with the rows that a block would write, unless it spells their
// entries out. failure is the message of the statement's error, or "".
func (p *Plan) addCollisionsWithText(w writeBlock, of target, failure string) {
	t := of.table
	keys := slices.Concat(t.Unique, t.Exclusions)
	isUnnamed := func(key schema.UniqueKey) bool {
		return !strings.Contains(failure, key.Name+"'") && !strings.Contains(failure, `"`+key.Name+`"`)
	}
	if named := slices.DeleteFunc(slices.Clone(keys), isUnnamed); len(named) > 0 {
		keys = named
	}
	for _, key := range keys {
		columns := p.indexColumns(t, key)
		values := map[string][]sqlparse.Expression{}
		rows := 0
		for _, c := range columns {
			values[c.Name], _ = w.valuesOf(t, c.Name)
			rows = max(rows, len(values[c.Name]))
		}
		if rows == 0 || !w.needsTest(t, key, values) && (key.Where == "" || failure == "") {
			continue
		}
		o := p.addIndexed(t, columns, w.group)
		var parts []part
		for row := 0; row < rows && rows <= maxRowsByText; row++ {
			collision := p.collision(o, key, func(c schema.Column) ([]part, bool) { return p.writtenValue(w, of, c, values[c.Name], row, rows) })
			if collision == nil {
				parts = nil
				break
			}
			parts = slices.Concat(parts, []part{textPart(separator(row, " OR "))}, collision)
		}
		if parts != nil {
			o.constrainTo(parts)
		}
	}
}

// needsTest reports whether the block writes an entry of the key that has no global lock before it is written.
func (w writeBlock) needsTest(t *schema.Table, key schema.UniqueKey, values map[string][]sqlparse.Expression) bool {
	isInsert := w.block.Into != nil
	isComputed := func(e sqlparse.Expression) bool {
		_, isConstant := e.Constant()
		return !isConstant && !strings.EqualFold(e.Text(), "NULL") && !strings.EqualFold(e.Text(), "DEFAULT")
	}
	needsTest := lacksLocks(key) || key.Where != "" && !isInsert
	for _, u := range key.Columns {
		c, isColumn := t.Column(cmp.Or(u.Name, u.Folds))
		if isColumn && !c.Generated && len(values[c.Name]) == 0 && isInsert && !key.NullsEqual {
			return false // The entry has a NULL, or a new generated value.
		}
		needsTest = needsTest || c.Generated || len(values[c.Name]) == 0 || slices.ContainsFunc(values[c.Name], isComputed)
	}
	return needsTest
}

// writtenValue implements rowParts for one of the rows that a block writes. values holds the column's expression for each row.
func (p *Plan) writtenValue(w writeBlock, of target, c schema.Column, values []sqlparse.Expression, row, rows int) ([]part, bool) {
	switch {
	case len(values) == 0 && of.occurrence != nil:
		return []part{{column: column{of.occurrence, c.Name}}}, true
	case len(values) == 0:
		return []part{textPart("NULL")}, !c.AutoIncrement && c.Nullable
	case len(values) == 1 && values[0].Empty() && c.Default != nil && !slices.ContainsFunc(w.block.Columns, equalFold(c.Name)) && w.block.Columns != nil:
		return []part{{write: func(b *builder) { b.value(c, c.Default) }}}, expressible(p.Dialect, c, c.Default)
	case len(values) != rows:
		return nil, false
	}
	value := &condition{parts: []part{textPart("(")}}
	if p.Dialect == schema.PostgreSQL {
		value.parts[0] = textPart("CAST(")
	}
	known := len(values[row].Aggregates()) == 0 && p.appendExpression(value, w.scope, values[row])
	if p.Dialect == schema.PostgreSQL {
		value.parts = append(value.parts, textPart(" AS "+c.Cast))
	}
	return append(value.parts, textPart(")")), known
}
