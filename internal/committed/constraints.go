package committed

import (
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A foreign key or a unique index makes a write depend on rows that it does not name. If such a row is undecided, the write
// may fail although it should succeed. Or it may succeed, and then block the rollback: nobody can delete a parent that has
// got a child. This file covers foreign keys, and indexes.go the indexes.

// maxCascadeDepth limits the levels of children that AddConstraints follows.
const maxCascadeDepth = 3

// writeBlock is a block that changes rows.
type writeBlock struct {
	block *sqlparse.QueryBlock
	// values is the query or the VALUES of an INSERT, if that is a single block.
	values *sqlparse.QueryBlock
	// scope and group are those in which the written values are computed.
	scope *scope
	group *group
}

// HasConstraints reports whether a change of the table can depend on rows that its global locks do not cover.
func HasConstraints(t *schema.Table) bool {
	return len(t.Parents)+len(t.References)+len(t.Exclusions) > 0 || slices.ContainsFunc(t.Unique, lacksLocks)
}

// addConstrained adds an occurrence of which the changes of some columns matter. It returns nil if that needs no conditions.
func (p *Plan) addConstrained(schemaName, name string, columns []string, parent *group) (*occurrence, error) {
	r, err := p.catalog.Relation(schemaName, name)
	if err != nil || r.Kind != Table && r.Kind != Undescribed {
		return nil, err
	}
	o := &occurrence{Relation: r, role: guessed, group: &group{parent: parent}, columns: columns}
	p.occurrences = append(p.occurrences, o)
	if r.Kind == Undescribed {
		return nil, nil
	}
	return o, nil
}

// constrain adds a condition to an occurrence of addConstrained.
func (o *occurrence) constrain(c *condition) {
	o.role = constrained
	o.group.add(c)
}

// parentOf returns the definition of a foreign key's parent table, and the referenced columns. The table is nil if unknown.
func (p *Plan) parentOf(key schema.Reference) (*schema.Table, []string, error) {
	r, err := p.catalog.Relation(key.Schema, key.Table)
	if r.Table != nil && slices.Contains(key.To, "") { // SQLite omits the columns of a primary key.
		return r.Table, r.Table.PrimaryKey, err
	}
	return r.Table, key.To, err
}

// holdsAll reports whether own has changed a row with each of the values in a column. Its lock then covers that row.
func holdsAll(own []BranchChange, column string, values []any) bool {
	if len(own) == 0 {
		return false
	}
	wanted := map[uint64]bool{}
	for _, v := range values {
		wanted[image.Fingerprint(v)] = true
	}
	for i := len(own) - 1; i >= 0 && len(wanted) > 0; i-- { // The parent is usually the last row.
		if f, _ := own[i].After.Field(column); f.Value != nil {
			delete(wanted, image.Fingerprint(f.Value))
		}
	}
	return len(wanted) == 0
}

// AddChanges adds the constraints on the rows that the statement has written.
func (p *Plan) AddChanges(written Changes, own Own) error {
	for t, changes := range written {
		for _, key := range t.Parents {
			rows := valuesOf(t, changes, key.Columns, false /* before */)
			if len(rows) == 0 {
				continue
			}
			parent, to, err := p.parentOf(key)
			if err != nil {
				return err
			}
			if len(to) == 1 && parent != nil && holdsAll(own(parent), to[0], slices.Concat(rows...)) {
				continue
			}
			if err := p.addValues(key.Schema, key.Table, to, rows); err != nil {
				return err
			}
		}
		for _, key := range t.References {
			if rows := valuesOf(t, changes, key.To, true /* before */); len(rows) > 0 {
				if err := p.addValues(key.Schema, key.Table, key.Columns, rows); err != nil {
					return err
				}
			}
		}
		for _, key := range slices.Concat(t.Unique, t.Exclusions) {
			if lacksLocks(key) {
				p.addCollisionsWithImages(t, key, changes)
			}
		}
	}
	return nil
}

// unknown stands for a value that an image lacks.
type unknown struct{}

// valuesOf returns the values that the changes have removed from the columns, or have written into them. It omits rows with a
// NULL, which no foreign key checks.
func valuesOf(t *schema.Table, changes []BranchChange, columns []string, before bool) (rows [][]any) {
	isListed := func(name string) bool {
		return slices.ContainsFunc(append([]string{name}, t.Dependents[name]...), func(n string) bool { return slices.ContainsFunc(columns, equalFold(n)) })
	}
	for _, c := range changes {
		if before && c.Before == nil || !before && c.After == nil || c.Before != nil && c.After != nil && !c.updates(t, isListed) {
			continue
		}
		row := make([]any, len(columns))
		for i, name := range columns {
			value, known := version{c, before}.value(name)
			row[i] = value
			if !known {
				row[i] = unknown{}
			}
		}
		if !slices.ContainsFunc(row, func(v any) bool { return v == nil }) {
			rows = append(rows, row)
		}
	}
	return rows
}

// addValues makes the rows of a table matter whose columns have these values.
func (p *Plan) addValues(schemaName, name string, columns []string, rows [][]any) error {
	o, err := p.addConstrained(schemaName, name, columns, nil)
	if o == nil {
		return err
	}
	for i, name := range columns {
		c, _ := o.Table.Column(name)
		values := make([][]any, len(rows))
		for j, row := range rows {
			values[j] = row[i : i+1]
		}
		isInexpressible := func(v []any) bool { return v[0] == unknown{} || !expressible(p.Dialect, c, v[0]) }
		if c.Name == "" || slices.ContainsFunc(values, isInexpressible) {
			continue
		}
		used := column{o, c.Name}
		o.constrain(&condition{
			usable: true, rejectsNull: true, comparesWithText: true, columns: []column{used}, integers: integerTestOf("=", slices.Concat(values...)),
			parts: []part{{column: used}, {write: func(b *builder) { b.oneOf([]schema.Column{c}, values) }}},
		})
	}
	return nil
}

// Failure describes the error of a statement. The zero value stands for a statement that may violate any constraint.
type Failure struct {
	// ByForeignKey is set if no index was the cause, and ByIndex if one was. Message may then have its name.
	ByForeignKey, ByIndex bool
	Message               string
}

// AddConstraints is like AddChanges for a statement that has not run, or has failed. It takes the values from its text.
func (p *Plan) AddConstraints(failure Failure, own Own) error {
	for _, w := range p.writes {
		targets, err := p.targetsOf(w)
		if err != nil {
			return err
		}
		for _, target := range targets {
			if !failure.ByIndex {
				if err := p.addParents(w, target, own); err != nil {
					return err
				}
				if err := p.addChildren(target.table, target.occurrence, assignedBy(w.block), maxCascadeDepth); err != nil {
					return err
				}
			}
			if !failure.ByForeignKey && w.block.Kind != sqlparse.Delete {
				p.addCollisionsWithText(w, target, failure.Message)
			}
		}
	}
	return nil
}

// target is a table that a block may change. occurrence is nil for an INSERT.
type target struct {
	table      *schema.Table
	occurrence *occurrence
}

func (p *Plan) targetsOf(w writeBlock) (targets []target, _ error) {
	if into := w.block.Into; into != nil {
		r, err := p.catalog.Relation(into.Schema, into.Table)
		if r.Table == nil {
			return nil, err
		}
		return []target{{table: r.Table}}, nil
	}
	hasLocked := slices.ContainsFunc(w.block.From, func(item *sqlparse.FromItem) bool { return item.Locked })
	for _, src := range w.scope.sources {
		if o := src.table; o != nil && o.item != nil && (o.item.Locked || !hasLocked) {
			targets = append(targets, target{o.Table, o})
		}
	}
	return targets, nil
}

// assignedBy returns the columns that a block updates, or nil if it deletes rows.
func assignedBy(b *sqlparse.QueryBlock) []string {
	if b.Kind == sqlparse.Delete {
		return nil
	}
	names := []string{}
	for _, a := range b.Set {
		names = append(names, a.Column)
	}
	return names
}

// valuesOf returns the expressions that the block writes into a column. writes is false if it leaves the column as it is, or
// leaves it NULL. An expression is empty if it is unknown.
func (w writeBlock) valuesOf(t *schema.Table, name string) (values []sqlparse.Expression, writes bool) {
	for _, a := range w.block.Set {
		if equalFold(name)(a.Column) && !(w.block.Into != nil && a.Value.IsProposedValueOf(name)) {
			values = append(values, a.Value)
		}
	}
	if w.block.Into == nil {
		return values, len(values) > 0
	}
	columns := w.block.Columns
	if columns == nil {
		columns = t.InsertColumns()
	}
	at := slices.IndexFunc(columns, equalFold(name))
	c, _ := t.Column(name)
	switch {
	case at < 0 && c.Default == nil && !c.Generated:
	case at >= 0 && w.values != nil && at < len(w.values.List) && !slices.ContainsFunc(w.values.List, func(item sqlparse.ListItem) bool { return item.Star }):
		values = append(values, w.values.List[at].Expression)
	case at >= 0 && w.values != nil && len(w.values.Rows) > 0 && !slices.ContainsFunc(w.values.Rows, func(row []sqlparse.Expression) bool { return len(row) <= at }):
		for _, row := range w.values.Rows {
			values = append(values, row[at])
		}
	default:
		values = append(values, sqlparse.Expression{})
	}
	return values, len(values) > 0
}

// constantsOf returns the value of each expression, or nil where it is no constant.
func (p *Plan) constantsOf(values []sqlparse.Expression) []any {
	constants := make([]any, len(values))
	for i, e := range values {
		if v, ok := e.Constant(); ok {
			constants[i] = p.constant(v)
		}
	}
	return constants
}

// constrainToValues adds the condition that a column of o equals one of the values, if a test can compute them.
func (p *Plan) constrainToValues(o *occurrence, name string, s *scope, values []sqlparse.Expression) {
	definition, found := o.Table.Column(name)
	used := column{o, definition.Name}
	c := &condition{usable: found && len(values) > 0, columns: []column{used}, parts: []part{{column: used}, textPart(" IN (")}}
	for i, e := range values {
		c.parts = append(c.parts, textPart(separator(i, ", ")))
		c.usable = c.usable && len(e.Aggregates()) == 0 && p.appendExpression(c, s, e)
	}
	c.parts = append(c.parts, textPart(")"))
	c.integers = integerTestOf("=", p.constantsOf(values))
	c.rejectsNull = len(c.columns) == 1
	if c.usable {
		o.constrain(c)
	}
}

// addParents makes the parent rows matter to which the block writes references.
func (p *Plan) addParents(w writeBlock, of target, own Own) error {
	for _, key := range of.table.Parents {
		parent, to, err := p.parentOf(key)
		if err != nil {
			return err
		}
		values := make([][]sqlparse.Expression, len(key.Columns))
		writesAny := false
		for i, name := range key.Columns {
			var writes bool
			values[i], writes = w.valuesOf(of.table, name)
			writesAny = writesAny || writes
		}
		if !writesAny || len(to) == 1 && parent != nil && holdsAll(own(parent), to[0], p.constantsOf(values[0])) {
			continue
		}
		o, err := p.addConstrained(key.Schema, key.Table, to, w.group)
		if err != nil {
			return err
		}
		for i := 0; o != nil && i < min(len(to), len(values)); i++ {
			p.constrainToValues(o, to[i], w.scope, values[i])
		}
	}
	return nil
}

// addChildren makes the rows matter that refer to the rows of parent, which the statement deletes or in which it updates the
// assigned columns. parent is nil for an INSERT.
func (p *Plan) addChildren(t *schema.Table, parent *occurrence, assigned []string, depth int) error {
	for _, key := range t.References {
		isAssigned := func(name string) bool { return slices.ContainsFunc(assigned, equalFold(name)) }
		if parent == nil || assigned != nil && !slices.ContainsFunc(key.To, isAssigned) {
			continue
		}
		child, err := p.addConstrained(key.Schema, key.Table, key.Columns, parent.group)
		if err != nil {
			return err
		}
		if child == nil {
			continue
		}
		for i, name := range key.Columns {
			referring, childHasIt := child.Table.Column(name)
			referenced, parentHasIt := t.Column(key.To[i])
			if childHasIt && parentHasIt {
				child.constrain(equality(column{parent, referenced.Name}, column{child, referring.Name}))
			}
		}
		if assigned == nil && key.OnDelete == schema.Cascade && depth > 1 {
			if err := p.addChildren(child.Table, child, nil, depth-1); err != nil {
				return err
			}
		}
	}
	return nil
}
