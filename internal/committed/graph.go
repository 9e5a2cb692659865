package committed

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file turns a statement into occurrences of tables, and groups of conditions. It looks through subqueries, WITH
// queries and views, so that in "SELECT * FROM (SELECT * FROM orders) o WHERE o.usr = 1" the condition applies to orders.

// maxExpanded limits the views and WITH queries of one plan. Each can name several others.
const maxExpanded = 256

// group is a set of tables that have a row in the same joined rows, and the conditions that these rows pass. A group has a
// row only if its parent has. The nullable side of an outer join, and a subquery, each form a child of their block's group.
type group struct {
	parent     *group
	conditions []*condition
}

// within reports whether g is other or one of its descendants.
func (g *group) within(other *group) bool {
	for ; g != nil; g = g.parent {
		if g == other {
			return true
		}
	}
	return false
}

// text is the statement, or the query of a view or a policy.
type text struct {
	tree *sqlparse.Tree
	// own is set for the statement. asCaller is set if its tables are read with the session's role.
	own, asCaller bool
	// inView is set for a view that the statement names, directly or through other views.
	inView bool
	// listed holds the relations that the tree's blocks name.
	listed []sqlparse.Call
	// names holds all identifiers, and selected holds the identifiers in select lists. Both are built on demand.
	names, selected map[string]bool
	blocks          []*sqlparse.QueryBlock
}

func (t *text) indexNames() {
	if t.names != nil {
		return
	}
	t.names, t.selected = map[string]bool{}, map[string]bool{}
	for name := range t.tree.Whole().Names() {
		t.names[name] = true
	}
	for _, b := range t.blocks {
		for _, item := range b.List {
			for name := range item.Names() {
				t.selected[name] = true
			}
		}
	}
}

func (t *text) mentions(name string) bool {
	t.indexNames()
	return t.names[strings.ToLower(name)]
}

// uses reports whether a change of the column can affect the statement.
func (o *occurrence) uses(column string) bool {
	mentions := o.mentions // Global locks cover the other columns of a row that the statement changes or locks.
	if o.role == locked && len(o.block.OrderBy)+len(o.block.GroupBy) == 0 && !o.item.Renamed && len(o.block.From) == 1 {
		mentions = o.filtersBy
	}
	isUsed := func(name string) bool { return mentions(name) || slices.ContainsFunc(o.columns, equalFold(name)) }
	return isUsed(column) || slices.ContainsFunc(o.Table.Dependents[column], isUsed)
}

// filtersBy reports whether the WHERE clause of the block of o may use the column.
func (o *occurrence) filtersBy(column string) bool {
	for name := range o.block.WhereClause.BareNames() {
		if strings.EqualFold(name, o.item.Qualifier()) { // It uses whole rows.
			return true
		}
	}
	return countName(o.block.WhereClause, column) > 0
}

// mentions reports whether the text of the statement or the view may refer to the column.
func (o *occurrence) mentions(column string) bool {
	return o.allColumns || o.text != nil && o.text.mentions(column)
}

// returns reports whether the value of a column, or one generated from it, may be in the statement's result.
func (o *occurrence) returns(column string) bool {
	if o.allColumns || o.text == nil {
		return o.allColumns
	}
	o.text.indexNames()
	isSelected := func(name string) bool { return o.text.selected[strings.ToLower(name)] }
	return isSelected(column) || slices.ContainsFunc(o.Table.Dependents[column], isSelected)
}

func equalFold(name string) func(string) bool {
	return func(other string) bool { return strings.EqualFold(name, other) }
}

// scope holds the names that the expressions of one block can use.
type scope struct {
	parent  *scope
	text    *text
	sources []*source
	// common holds the WITH queries that this scope adds to its parent.
	common []sqlparse.CommonTable
}

// source is an item of a list of tables, as its block's expressions see it.
type source struct {
	qualifier string
	// table is set for a table. Otherwise columns maps the names of a subquery's columns, in lower case, to the columns of
	// tables that they show.
	table   *occurrence
	columns map[string]column
	// incomplete is set if the source has further columns, whose names or origins are unknown.
	incomplete bool
	// constant is set for an item that reads no table, such as a list of VALUES. group is then its group.
	constant *sqlparse.FromItem
	group    *group
}

// column is a column of an occurrence.
type column struct {
	of   *occurrence
	name string
}

func (s *source) column(name string) (column, bool) {
	if s.table != nil {
		c, found := s.table.Table.Column(name)
		return column{s.table, c.Name}, found
	}
	c, found := s.columns[strings.ToLower(name)]
	return c, found
}

// resolve finds the column that a term names. It returns false if that is uncertain.
func (s *scope) resolve(term sqlparse.Term) (column, bool) {
	for ; s != nil; s = s.parent {
		var found []column
		uncertain := false
		for _, src := range s.sources {
			if term.Qualifier != "" && !strings.EqualFold(term.Qualifier, src.qualifier) {
				continue
			}
			if c, ok := src.column(term.Column); ok {
				found = append(found, c)
			}
			uncertain = uncertain || src.incomplete || term.Qualifier != ""
		}
		if len(found) == 1 {
			return found[0], true
		}
		if len(found) > 1 || uncertain {
			break
		}
	}
	return column{}, false
}

// commonTable finds a WITH query, and returns it with the scope of its own names.
func (s *scope) commonTable(item *sqlparse.FromItem) (_ sqlparse.CommonTable, inner *scope, found bool) {
	for ; s != nil && item.Schema == ""; s = s.parent {
		at := slices.IndexFunc(s.common, func(c sqlparse.CommonTable) bool { return strings.EqualFold(c.Name, item.Table) })
		if at < 0 {
			continue
		}
		inner = &scope{parent: s.parent, text: s.text, common: s.common[:at]}
		if s.common[at].Recursive {
			inner.common = slices.Clone(s.common)
			inner.common[at].Query = nil // A reference to itself adds no table.
		}
		return s.common[at], inner, true
	}
	return sqlparse.CommonTable{}, nil, false
}

// addText adds the tables of a statement or a view to the group g, and returns the columns of its result.
func (p *Plan) addText(t *text, g *group) (*source, error) {
	calls, err := p.callsOf(t.tree)
	if err != nil {
		return nil, err
	}
	result, err := p.addCompound(t.tree.Root, &scope{text: t}, g)
	if err != nil {
		return nil, err
	}
	for _, name := range t.tree.Relations {
		if slices.ContainsFunc(t.listed, func(listed sqlparse.Call) bool {
			return listed.Schema == name.Schema && strings.EqualFold(listed.Name, name.Name)
		}) {
			continue
		}
		if err := p.addWhole(name); err != nil { // The parser has missed the table, or the name is something else.
			return nil, err
		}
	}
	for _, call := range calls {
		if err := p.addFunction(call, t.own); err != nil {
			return nil, err
		}
	}
	return result, nil
}

// callsOf returns the functions that a text may call. It must precede the addition of the text's conditions.
func (p *Plan) callsOf(tree *sqlparse.Tree) ([]sqlparse.Call, error) {
	implicit, err := p.catalog.Implicit(tree.Whole().Text())
	p.callsImplicitly = p.callsImplicitly || len(implicit) > 0
	return append(tree.Whole().Calls(), implicit...), err
}

// addFunction adds the tables that a stored function reads. own is true if the statement itself has the call.
func (p *Plan) addFunction(call sqlparse.Call, own bool) error {
	if slices.Contains(p.followed, call) {
		return nil
	}
	p.followed = append(p.followed, call)
	f, err := p.catalog.Function(call)
	if err != nil {
		return err
	}
	p.ReadsAnything = p.ReadsAnything || f.ReadsAnything
	if !f.ReadsAnything && len(f.Reads) == 0 {
		return nil
	}
	p.callsReader = true
	first := len(p.occurrences)
	for _, name := range f.Reads {
		if err := p.addWhole(name); err != nil {
			return err
		}
	}
	if f.Selects || f.ReadsAnything || !own || !p.onlyAssigns(call.Name) {
		p.noteSnapshotReader(InFunction, first)
	}
	return nil
}

// addReaders adds the functions that a write calls through the defaults and constraints of its tables.
func (p *Plan) addReaders(w writeBlock) error {
	targets, err := p.targetsOf(w)
	if err != nil || w.block.Kind == sqlparse.Delete {
		return err
	}
	for _, target := range targets {
		for _, r := range target.table.Readers {
			isOmitted := w.block.Into != nil && !slices.ContainsFunc(w.block.Columns, equalFold(r.Column))
			if r.Column != "" && !isOmitted && countName(p.Tree.Whole(), "default") == 0 {
				continue
			}
			if err := p.addFunction(sqlparse.Call{Schema: r.Schema, Name: r.Function}, false /* own */); err != nil {
				return err
			}
		}
	}
	return nil
}

// addWhole adds a relation of which any row and any column may be read.
func (p *Plan) addWhole(name sqlparse.Call) error {
	src, err := p.addRelation(&sqlparse.FromItem{Schema: name.Schema, Table: name.Name}, &text{}, &group{})
	if err == nil && src.table != nil {
		src.table.allColumns = true
	}
	return err
}

// addCompound adds a query or a write. If it has one block whose rows conditions on its result may filter, its tables join
// the group g, and the result has their columns.
func (p *Plan) addCompound(c *sqlparse.Compound, outer *scope, g *group) (*source, error) {
	if len(c.With) > 0 {
		outer = &scope{parent: outer, text: outer.text, common: c.With}
	}
	for i, common := range c.With {
		outer.text.listed = append(outer.text.listed, sqlparse.Call{Name: common.Name})
		if len(common.Query.Blocks) == 1 && common.Query.Blocks[0].Kind != sqlparse.Read { // A write runs even if nothing reads it.
			if _, err := p.addCompound(common.Query, &scope{parent: outer.parent, text: outer.text, common: c.With[:i]}, &group{}); err != nil {
				return nil, err
			}
		}
	}
	if len(c.Blocks) == 1 && (!c.Blocks[0].Ranks || p.inWitness) && !alwaysHasRow(c.Blocks[0]) {
		s, err := p.addBlock(c.Blocks[0], outer, g)
		if err != nil {
			return nil, err
		}
		return resultOf(c.Blocks[0], s), nil
	}
	for _, b := range c.Blocks {
		if _, err := p.addBlock(b, outer, &group{parent: g}); err != nil {
			return nil, err
		}
	}
	return &source{incomplete: true}, nil
}

func hasAggregates(b *sqlparse.QueryBlock) bool {
	isComputed := func(item sqlparse.ListItem) bool { _, plain := item.Column(); return !plain && !item.Star }
	return b.Combines && (len(b.GroupBy) > 0 || !b.Having.Empty() || slices.ContainsFunc(b.List, isComputed))
}

// alwaysHasRow reports whether a block may return a row although its tables have none, as SELECT count(*) and ROLLUP do.
func alwaysHasRow(b *sqlparse.QueryBlock) bool {
	return hasAggregates(b) && (len(b.GroupBy) == 0 || b.Ranks)
}

// resultOf maps the result columns of a block to the columns of its tables. A condition on such a column selects the same
// rows before the block as after it.
func resultOf(b *sqlparse.QueryBlock, s *scope) *source {
	result := &source{columns: map[string]column{}}
	isGrouped := func(c column) bool {
		return slices.ContainsFunc(b.GroupBy, func(e sqlparse.Expression) bool { grouped, ok := s.columnOf(e); return ok && grouped == c })
	}
	aggregates := hasAggregates(b)
	add := func(name string, c column) {
		if aggregates && !isGrouped(c) {
			result.incomplete = true
		} else {
			result.columns[strings.ToLower(name)] = c
		}
	}
	for _, item := range b.List {
		if c, ok := s.columnOf(item.Expression); ok {
			term, _ := item.Column()
			if item.Alias != "" {
				term.Column = item.Alias
			}
			add(term.Column, c)
			continue
		}
		// The columns of a star are certain only if it stands for one source. A join may merge columns of the same name.
		at := slices.IndexFunc(s.sources, func(src *source) bool { return strings.EqualFold(src.qualifier, item.StarOf) || len(s.sources) == 1 })
		if !item.Star || at < 0 || item.StarOf == "" && len(s.sources) > 1 {
			result.incomplete = true
			continue
		}
		src := s.sources[at]
		result.incomplete = result.incomplete || src.incomplete
		for name, c := range src.columns {
			add(name, c)
		}
		if src.table != nil {
			for _, c := range src.table.Table.Columns {
				add(c.Name, column{src.table, c.Name})
			}
		}
	}
	result.incomplete = result.incomplete || len(b.List) == 0
	return result
}

// columnOf resolves an expression that is nothing but a column.
func (s *scope) columnOf(e sqlparse.Expression) (column, bool) {
	term, ok := e.Column()
	if !ok {
		return column{}, false
	}
	return s.resolve(term)
}

// addBlock adds the tables and conditions of a block to the group g, and returns its scope.
func (p *Plan) addBlock(b *sqlparse.QueryBlock, outer *scope, g *group) (*scope, error) {
	s := &scope{parent: outer, text: outer.text}
	s.text.blocks = append(s.text.blocks, b)
	if err := p.addJoin(b, b.From, s, g); err != nil {
		return nil, err
	}
	p.addConditions(g, b, s, b.Where)
	if p.inWitness {
		return s, nil
	}
	conditions := slices.Clone(g.conditions[len(g.conditions)-len(b.Where):])
	for _, sub := range b.Subqueries {
		inner := &group{parent: g}
		result, err := p.addCompound(sub, s, inner)
		if err != nil {
			return nil, err
		}
		correlate(b, s, sub, result, inner)
	}
	for i, c := range conditions {
		if err := p.addWitness(c, b.Where[i], s); err != nil {
			return nil, err
		}
	}
	noteWholeRows(b, s)

	write := writeBlock{block: b, scope: s, group: g}
	if b.Into != nil {
		s.text.listed = append(s.text.listed, sqlparse.Call{Schema: b.Into.Schema, Name: b.Into.Table})
	}
	switch {
	case b.Source == nil:
	case len(b.Source.Blocks) == 1 && len(b.Source.With) == 0: // Keep the scope in which the inserted values are computed.
		var err error
		write.values = b.Source.Blocks[0]
		write.scope, err = p.addBlock(write.values, s, g)
		if err != nil {
			return nil, err
		}
	default:
		if _, err := p.addCompound(b.Source, s, g); err != nil {
			return nil, err
		}
	}
	if b.Kind == sqlparse.Read || b.Kind == sqlparse.Local {
		return s, nil
	}
	p.writes = append(p.writes, write)
	return s, p.addReaders(write)
}

// noteWholeRows marks the tables that a block uses through a star or as a value, as in row_to_json(t).
func noteWholeRows(b *sqlparse.QueryBlock, s *scope) {
	expressions := slices.Concat(b.Where, b.GroupBy, b.OrderBy, []sqlparse.Expression{b.Having})
	star := slices.ContainsFunc(b.From, func(item *sqlparse.FromItem) bool { return item.Natural })
	for _, item := range b.List {
		expressions = append(expressions, item.Expression)
		star = star || item.Star && item.StarOf == ""
	}
	for _, item := range b.From {
		expressions = append(expressions, item.On...)
		if item.Table == "" && item.Query == nil { // The arguments of a function
			expressions = append(expressions, item.Reference)
		}
	}
	for _, a := range b.Set {
		expressions = append(expressions, a.Value)
	}
	for _, src := range s.sources {
		if src.table == nil {
			continue
		}
		_, isColumnToo := src.table.Table.Column(src.qualifier)
		src.table.allColumns = src.table.allColumns || star
		for _, e := range expressions {
			for name := range e.BareNames() {
				src.table.allColumns = src.table.allColumns || strings.EqualFold(name, src.qualifier) && (!isColumnToo || strings.HasSuffix(e.Text(), "*"))
			}
		}
	}
}

// addJoin adds a list of joined items to the scope s and the group g.
func (p *Plan) addJoin(b *sqlparse.QueryBlock, items []*sqlparse.FromItem, s *scope, g *group) error {
	// After a RIGHT or FULL JOIN, any earlier item may be missing from a joined row. Assume that of all items, and use no ON.
	keepsOn := !slices.ContainsFunc(items, func(item *sqlparse.FromItem) bool { return item.Join > sqlparse.LeftJoin })
	for _, item := range items {
		own := g
		if item.Join != sqlparse.InnerJoin || !keepsOn {
			own = &group{parent: g}
		}
		earlier := &scope{sources: s.sources}
		if err := p.addItem(b, item, s, own); err != nil {
			return err
		}
		if !keepsOn {
			continue
		}
		p.addConditions(own, b, s, item.On)
		for _, name := range item.Using {
			left, leftFound := earlier.resolve(sqlparse.Term{Column: name})
			right, rightFound := (&scope{sources: s.sources[len(earlier.sources):]}).resolve(sqlparse.Term{Column: name})
			if leftFound && rightFound {
				own.add(equality(left, right))
			}
		}
	}
	return nil
}

// addItem adds one item of a list of tables to the scope s and the group g.
func (p *Plan) addItem(b *sqlparse.QueryBlock, item *sqlparse.FromItem, s *scope, g *group) (err error) {
	src, first := &source{incomplete: true}, len(p.occurrences)
	common, commonScope, isCommon := s.commonTable(item)
	switch {
	case item.Joined != nil && item.Alias == "":
		return p.addJoin(b, item.Joined, s, g)
	case item.Joined != nil:
		err = p.addJoin(b, item.Joined, &scope{parent: s.parent, text: s.text}, g)
	case item.Query != nil && item.Lateral:
		src, err = p.addCompound(item.Query, s, g)
	case item.Query != nil:
		src, err = p.addCompound(item.Query, s.parent, g)
	case isCommon && common.Query != nil && p.mayExpand():
		if len(common.Query.Blocks) != 1 || common.Query.Blocks[0].Kind == sqlparse.Read { // addCompound has added a write.
			src, err = p.addCompound(common.Query, commonScope, g)
		}
	case !isCommon && item.Table != "":
		s.text.listed = append(s.text.listed, sqlparse.Call{Schema: item.Schema, Name: item.Table})
		src, err = p.addTable(b, item, s.text, g)
	}
	if err != nil {
		return err
	}
	if item.Renamed || common.Renamed {
		if src.table != nil {
			src.table.allColumns = true
		}
		src = &source{incomplete: true}
	}
	src.qualifier = item.Qualifier()
	if len(p.occurrences) == first && p.isConstant(item, s) {
		src.constant, src.group = item, g
	}
	s.sources = append(s.sources, src)
	return nil
}

// mayExpand counts a view or a WITH query. Beyond the limit, it makes every change matter instead.
func (p *Plan) mayExpand() bool {
	p.expanded++
	p.ReadsAnything = p.ReadsAnything || p.expanded > maxExpanded
	return p.expanded <= maxExpanded
}

// addTable is like addRelation for a name in the block b of the text t.
func (p *Plan) addTable(b *sqlparse.QueryBlock, item *sqlparse.FromItem, t *text, g *group) (*source, error) {
	first := len(p.occurrences)
	src, err := p.addRelation(item, t, g)
	if err != nil || src.table == nil {
		for _, o := range p.occurrences[first:] {
			o.inLockedView = t.own && item.Locked && o.group == g
		}
		return src, err
	}
	o := src.table
	o.text = t
	if t.own {
		o.block, o.item = b, item
	}
	if t.own && item.Locked {
		o.role = locked
	}
	return src, p.addPolicy(o)
}

// addRelation adds a table, or the tables of a view, to the group g. in is the text that names it.
func (p *Plan) addRelation(item *sqlparse.FromItem, in *text, g *group) (*source, error) {
	r, err := p.catalog.Relation(item.Schema, item.Table)
	if err != nil {
		return nil, err
	}
	switch r.Kind {
	case Table:
		o := &occurrence{Relation: r, role: read, group: g}
		p.occurrences = append(p.occurrences, o)
		p.addBounds(o)
		return &source{table: o}, nil
	case Undescribed:
		p.occurrences = append(p.occurrences, &occurrence{Relation: r, role: read, group: g})
	case View:
		tree, err := sqlparse.TreeOf(p.Dialect, 0, r.Query)
		if err == nil && p.mayExpand() {
			if in.own {
				p.views = append(p.views, viewUse{item, tree})
			}
			if isCombined(tree) {
				defer p.noteSnapshotReader(InCombinedView, len(p.occurrences))
			}
			return p.addText(&text{tree: tree, asCaller: in.asCaller && r.AsCaller, inView: in.own || in.inView}, g)
		}
		p.ReadsAnything = true
	case Anything:
		p.ReadsAnything = true
	case Unaffected:
	}
	return &source{incomplete: true}, nil
}

// addBounds adds the condition that the rows of a partition pass. Undo records may name only the partitioned table.
func (p *Plan) addBounds(o *occurrence) {
	if o.Table.Bounds == "" {
		return
	}
	c := &condition{}
	c.resolve = func() {
		c.parts, c.usable = p.partsOf(o.Table, o.Table.Bounds, func(used schema.Column) ([]part, bool) {
			c.columns = append(c.columns, column{o, used.Name})
			return []part{{column: column{o, used.Name}}}, true
		})
	}
	o.group.add(c)
}

// addPolicy makes the statement use the columns that the table's row-level security reads, and the tables that it consults.
func (p *Plan) addPolicy(o *occurrence) error {
	if o.Table.Visible == "" {
		return nil
	}
	tree, err := sqlparse.TreeOf(p.Dialect, 0, "SELECT WHERE "+o.Table.Visible)
	if err != nil || !p.mayExpand() {
		p.ReadsAnything = true
		return nil
	}
	calls, err := p.callsOf(tree)
	if err != nil {
		return err
	}
	o.columns = slices.AppendSeq(o.columns, tree.Whole().Names())
	policy := &text{tree: tree}
	s := &scope{text: policy, sources: []*source{{qualifier: o.Table.Name, table: o}}}
	for _, sub := range tree.Root.Blocks[0].Subqueries {
		if _, err := p.addCompound(sub, s, &group{parent: o.group}); err != nil {
			return err
		}
	}
	for _, call := range calls {
		if err := p.addFunction(call, false /* own */); err != nil {
			return err
		}
	}
	return nil
}
