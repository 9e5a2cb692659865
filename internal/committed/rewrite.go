package committed

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A rewrite replaces a table by its rows without the changed ones, UNION ALL their committed versions. The first arm gets the
// query's conditions, so that it can use the table's indexes.

// Limits of the rows that one table's replacement may have.
const (
	maxOverriddenRows  = 1000
	maxOverriddenBytes = 4 << 20
)

// ErrCannotRewrite means that the query must wait for the changes instead.
var ErrCannotRewrite = errors.New("the query cannot read the committed versions of its rows")

func cannotRewrite(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrCannotRewrite, fmt.Sprintf(format, args...))
}

// Overrides holds the rows that a rewrite replaces in each table.
type Overrides map[*schema.Table][]override

// override is the committed version of one row.
type override struct {
	key image.Row
	// row is the version, or nil if the row does not exist.
	row image.Row
	// credits is set instead of row if only debits are taken back. It has the amount to add to each counter.
	credits map[string]*big.Rat
}

// Overlay holds the changes of a query's local transaction, which no committed version may hide.
type Overlay struct {
	Changes Changes
	// Outside is set if the query runs outside of that transaction. Matches is then the result of their test.
	Outside bool
	Matches Matches
}

// OverridesOf returns the committed versions of the rows that matter. takenBack lists the transactions whose changes do not
// count.
func OverridesOf(m Matches, changes Changes, takenBack []string, own Overlay) (Overrides, error) {
	isTakenBack := map[string]bool{}
	for _, xid := range takenBack {
		isTakenBack[xid] = true
	}
	histories := map[*schema.Table]*rowHistories{}
	for i, matches := range []Matches{m, own.Matches} {
		for o, versions := range matches.byOccurrence {
			for _, v := range versions {
				if i == 0 && !isTakenBack[v.Branch.XID] {
					continue
				}
				if v.Row == 0 {
					return nil, cannotRewrite("table %s has no key", o.Table.Name)
				}
				if v.Elsewhere && o.Table.Bounds == "" {
					return nil, cannotRewrite("the bounds of the partition %s are unknown", o.Table.Name)
				}
				if histories[o.Table] == nil {
					histories[o.Table] = &rowHistories{byRow: map[uint64]*rowHistory{}}
				}
				histories[o.Table].add(v.Change)
			}
		}
	}

	overrides := Overrides{}
	for t, table := range histories {
		if len(table.rows) > maxOverriddenRows {
			return nil, cannotRewrite("table %s has more than %d changed rows", t.Name, maxOverriddenRows)
		}
		for _, c := range own.Changes[t] {
			if h := table.byRow[c.Row]; h != nil {
				h.own = c.Change
			}
		}
		for _, c := range changes[t] {
			if h := table.byRow[c.Row]; h != nil && isTakenBack[c.Branch.XID] {
				h.others = append(h.others, c.Change)
			}
		}
		for _, h := range table.rows {
			if !own.Outside && !slices.ContainsFunc(h.others, func(c *Change) bool { return !c.Debit }) {
				h.own = nil // The stored row has the change, and needs only its credits.
			}
			overrides[t] = append(overrides[t], h.committed())
		}
	}
	return overrides, nil
}

type rowHistories struct {
	rows  []*rowHistory
	byRow map[uint64]*rowHistory
}

// rowHistory holds the changes of one row that are taken back, oldest first, and the last change of the query's own transaction.
type rowHistory struct {
	key    image.Row
	others []*Change
	own    *Change
}

func (h *rowHistories) add(c *Change) {
	if h.byRow[c.Row] == nil {
		h.byRow[c.Row] = &rowHistory{key: c.AnyVersion()}
		h.rows = append(h.rows, h.byRow[c.Row])
	}
}

// committed applies the images from the newest to the oldest.
func (h *rowHistory) committed() override {
	o := override{key: h.key}
	switch {
	case h.own != nil:
		o.row = h.own.After
	case slices.ContainsFunc(h.others, func(c *Change) bool { return !c.Debit }):
		o.row = h.others[len(h.others)-1].After
	default:
		o.credits = map[string]*big.Rat{}
	}
	for _, c := range slices.Backward(h.others) {
		switch {
		case c.Debit:
			o.credit(c)
		case h.own != nil: // The transaction has changed the row after this change, and will have to wait for it.
		case c.Before == nil:
			o.row = nil
		default:
			o.row = overlay(o.row, c.Before)
		}
	}
	return o
}

// credit takes a debit back by adding its amounts.
func (o *override) credit(debit *Change) {
	for _, f := range debit.Before {
		after, _ := debit.After.Field(f.Name)
		before, beforeIsNumber := number(f.Value)
		now, afterIsNumber := number(after.Value)
		if f.Key || !beforeIsNumber || !afterIsNumber {
			continue
		}
		amount := before.Sub(before, now)
		if o.credits != nil {
			o.credits[f.Name] = amount.Add(amount, cmp.Or(o.credits[f.Name], new(big.Rat)))
			continue
		}
		current, _ := o.row.Field(f.Name)
		if value, ok := number(current.Value); ok {
			current.Value = image.Decimal(decimalText(value.Add(value, amount)))
			if value.IsInt() && value.Num().IsInt64() {
				current.Value = value.Num().Int64()
			}
			o.row = overlay(o.row, image.Row{current})
		}
	}
}

func number(v any) (*big.Rat, bool) {
	switch v.(type) {
	case int32, int64, uint64, image.Decimal:
		return new(big.Rat).SetString(fmt.Sprint(v))
	}
	return nil, false
}

func decimalText(n *big.Rat) string {
	digits, _ := n.FloatPrec()
	return n.FloatString(digits)
}

// edit replaces the bytes [start, end) of the statement.
type edit struct {
	start, end int
	write      func(*builder)
}

func editOf(e sqlparse.Expression, write func(*builder)) edit {
	start, end := e.Offsets()
	return edit{start, end, write}
}

// Rewrite returns the statement with the overrides in place of the stored rows.
func (p *Plan) Rewrite(overrides Overrides) (Query, error) {
	if slices.ContainsFunc(p.Tree.Slice(p.Tree.Whole().Offsets()), func(term sqlparse.Term) bool { return term.Param > len(p.Args) }) {
		return Query{}, cannotRewrite("its arguments have no positions")
	}
	if hidden := p.hiddenUse(overrides); hidden != nil {
		return p.rewriteViews(overrides, hidden)
	}
	var edits []edit
	var done []*sqlparse.FromItem // A WITH query has an occurrence for each reference.
	for _, o := range p.occurrences {
		if len(overrides[o.Table]) == 0 || o.role == witness || slices.Contains(done, o.item) {
			continue
		}
		done = append(done, o.item)
		more, err := p.editsFor(o, overrides)
		if err != nil {
			return Query{}, err
		}
		edits = append(edits, more...)
	}
	return p.apply(edits), nil
}

// hiddenUse returns a use of an overridden table that is not in the statement's own text, or nil.
func (p *Plan) hiddenUse(overrides Overrides) *occurrence {
	for _, o := range p.occurrences {
		if o.item == nil && len(overrides[o.Table]) > 0 {
			return o
		}
	}
	return nil
}

// rewriteViews replaces the statement's views by their queries, and rewrites the result. The database then refuses it if the user
// may not read their tables.
func (p *Plan) rewriteViews(overrides Overrides, hidden *occurrence) (Query, error) {
	changesRole := func(o *occurrence) bool {
		return o.Table != nil && o.Table.Policies && (o.text == nil || !o.text.asCaller)
	}
	if hidden.text == nil || !hidden.text.inView || slices.ContainsFunc(p.occurrences, changesRole) {
		return Query{}, cannotRewrite("a function, a policy or a view with another role reads table %s", hidden.Table.Name)
	}
	var edits []edit
	for _, v := range p.views {
		if v.item.Modified {
			return Query{}, cannotRewrite("the view %s has an option", v.item.Table)
		}
		edits = append(edits, editOf(v.item.Reference, func(b *builder) { b.text("(", v.query.Whole().Text(), ") AS ", b.quote(v.item.Qualifier())) }))
	}
	q := p.apply(edits)
	tree, err := sqlparse.TreeOf(p.Dialect, p.Tree.Mode, q.SQL)
	if err != nil {
		return Query{}, cannotRewrite("%v", err)
	}
	inlined, err := Analyze(Statement{p.Dialect, tree, q.Args}, p.catalog)
	if err != nil {
		return Query{}, err
	}
	if len(inlined.occurrences) != len(p.occurrences) {
		return Query{}, cannotRewrite("one of its WITH queries hides a table of a view")
	}
	return inlined.Rewrite(overrides)
}

// apply returns the statement with the edits. It skips an edit of text that an earlier one has replaced.
func (p *Plan) apply(edits []edit) Query {
	edits = append(edits, p.keepingNames(edits)...)
	slices.SortStableFunc(edits, func(a, b edit) int { return a.start - b.start })
	b := &builder{Statement: p.Statement}
	copied := 0
	for _, e := range edits {
		if e.start < copied {
			continue
		}
		b.terms(p.Tree.Slice(copied, e.start)...)
		e.write(b)
		copied = e.end
	}
	_, end := p.Tree.Whole().Offsets()
	b.terms(p.Tree.Slice(copied, end)...)
	return b.query()
}

// keepingNames returns the edits that give an alias to each edited item of the select list. Without one, MySQL and SQLite name
// a column by its text.
func (p *Plan) keepingNames(edits []edit) (aliases []edit) {
	const maxName = 255 // MySQL cuts off a longer text.
	if p.Dialect == schema.PostgreSQL || len(p.Tree.Root.Blocks) == 0 {
		return nil
	}
	for _, item := range p.Tree.Root.Blocks[0].List {
		start, end := item.Offsets()
		_, isColumn := item.Column()
		isInside := func(e edit) bool { return start <= e.start && e.end <= end }
		if item.Alias == "" && !item.Star && !isColumn && slices.ContainsFunc(edits, isInside) {
			name := item.Text()
			if p.Dialect == schema.MySQL {
				name = strings.Map(toNameCharacter, strings.ToValidUTF8(name[:min(len(name), maxName)], ""))
			}
			aliases = append(aliases, edit{end, end, func(b *builder) { b.text(" AS ", b.quote(name)) }})
		}
	}
	return aliases
}

// toNameCharacter replaces a character of four bytes, as MySQL does in names.
func toNameCharacter(r rune) rune {
	if utf8.RuneLen(r) == 4 {
		return '?'
	}
	return r
}

// replacement describes the subquery that stands for one occurrence.
type replacement struct {
	*Plan
	*occurrence
	overrides Overrides
	// keyColumns and keys identify the stored rows to leave out, and added holds the rows to add.
	keyColumns, columns []schema.Column
	keys, added         [][]any
	credited            []override
}

func (p *Plan) editsFor(o *occurrence, overrides Overrides) ([]edit, error) {
	r := &replacement{Plan: p, occurrence: o, overrides: overrides}
	if err := r.collect(overrides[o.Table]); err != nil {
		return nil, err
	}
	if corrected := r.correctedCount(); corrected != nil {
		return corrected, nil
	}
	isAlone := len(o.block.From) == 1 && o.block.From[0] == o.item && !o.item.Renamed && len(o.block.List) > 0 && !o.block.List[0].Empty()
	if len(r.added)+len(r.credited) == 0 && isAlone { // A condition is enough, and keeps hints, policies and all types.
		return excluding(o.block, r), nil
	}
	if err := r.check(); err != nil {
		return nil, err
	}
	var edits []edit
	for _, qualifier := range p.Tree.Whole().SchemasBefore(o.item.Table) { // A subquery is in no schema.
		edits = append(edits, editOf(qualifier, func(*builder) {}))
	}
	if keyword := o.block.TableKeyword; !keyword.Empty() {
		edits = append(edits, editOf(keyword, func(b *builder) { b.text("SELECT * FROM") }))
	}
	if partial := r.withPartialAggregates(); partial != nil && edits == nil && o.Table.Bounds == "" {
		return partial, nil
	}
	return append(edits, editOf(o.item.Reference, r.write)), nil
}

// collect sorts the overrides into keys, added and credited.
func (r *replacement) collect(overrides []override) error {
	t := r.Table
	for _, c := range t.Columns {
		if t.IsKey(c.Name) {
			r.keyColumns = append(r.keyColumns, c)
		}
		// A star leaves out MySQL's invisible columns.
		if r.mentions(c.Name) && (!r.allColumns || !c.Hidden || r.Dialect != schema.MySQL) {
			r.columns = append(r.columns, c)
		}
	}
	if len(r.columns) == 0 {
		r.columns = r.keyColumns
	}
	if t.Bounds != "" { // The subquery tests them.
		r.columns = append(r.columns, slices.DeleteFunc(slices.Clone(r.keyColumns), func(c schema.Column) bool { return hasColumn(r.columns, c.Name) })...)
	}
	bytes := 0
	for _, o := range overrides {
		key, ok := r.valuesFor(r.keyColumns, o.key)
		if !ok {
			return cannotRewrite("the type of the key of %s has no literals", t.Name)
		}
		if o.credits != nil {
			r.credited = append(r.credited, o)
			continue
		}
		r.keys = append(r.keys, key)
		if o.row == nil {
			continue
		}
		row, ok := r.valuesFor(r.columns, o.row)
		bytes += sizeOf(row)
		if !ok || bytes > maxOverriddenBytes {
			return cannotRewrite("it uses a column of %s that is generated, large or of a rare type", t.Name)
		}
		r.added = append(r.added, row)
	}
	return nil
}

func (r *replacement) valuesFor(columns []schema.Column, row image.Row) (values []any, ok bool) {
	for _, c := range columns {
		f, found := row.Field(c.Name)
		if !found || !expressible(r.Dialect, c, f.Value) {
			return nil, false
		}
		values = append(values, f.Value)
	}
	return values, true
}

// jsonBuilders lists the functions that embed a JSON value as it is, but quote a text.
var jsonBuilders = strings.Fields(`json_object json_array json_objectagg json_arrayagg json_set json_insert json_replace
	json_array_append json_array_insert`)

// check returns an error if a subquery would not behave like the table.
func (r *replacement) check() error {
	t := r.Table
	switch {
	case t.Policies && len(r.added) > 0:
		return cannotRewrite("images would bypass the row-level security of %s", t.Name)
	case r.item.Modified || r.item.Renamed:
		return cannotRewrite("table %s has a hint or another option", t.Name)
	case slices.ContainsFunc(r.Tree.Whole().SearchedColumns(), r.mayName): // MariaDB would search the subquery by other rules.
		return cannotRewrite("a subquery has no full-text index")
	case r.Dialect == schema.SQLite && (r.text.mentions("rowid") || r.text.mentions("_rowid_") || r.text.mentions("oid")):
		return cannotRewrite("a subquery has no rowid")
	}
	for _, c := range t.Columns {
		if r.allColumns && c.Hidden && r.Dialect == schema.MySQL && r.text.mentions(c.Name) {
			return cannotRewrite("it uses both a star and the invisible column %s", c.Name)
		}
		if len(r.added) > 0 && hasColumn(r.columns, c.Name) && isEnumeration(r.Dialect, c) && r.mayOrder(c.Name) {
			return cannotRewrite("the values of %s would sort as text", c.Name)
		}
		if len(r.added) > 0 && hasColumn(r.columns, c.Name) && r.Dialect == schema.MySQL && c.DatabaseType == "longtext" && slices.ContainsFunc(jsonBuilders, r.text.mentions) {
			return cannotRewrite("%s may be MariaDB's JSON, which a UNION turns into plain text", c.Name)
		}
		if len(r.credited) > 0 && c.Generated && hasColumn(r.columns, c.Name) {
			return cannotRewrite("the generated column %s may depend on a counter", c.Name)
		}
	}
	return nil
}

// mayName reports whether a term may be a column of the table.
func (r *replacement) mayName(term sqlparse.Term) bool {
	_, found := r.Table.Column(term.Column)
	return found && (term.Qualifier == "" || strings.EqualFold(term.Qualifier, r.item.Qualifier()))
}

// mayOrder reports whether the query may do more with a column than to return it, or to compare it with texts.
func (r *replacement) mayOrder(name string) bool {
	b := r.block
	if !r.IsSimple() {
		return true
	}
	harmless := 0 // counts the mentions of the name
	for _, item := range b.List {
		// AT's own hidden copies convert the column to text.
		if _, plain := item.Column(); plain && item.Alias == "" || strings.HasPrefix(item.Alias, "qiao:") {
			harmless += countName(item.Expression, name)
		}
	}
	for _, c := range conditionsOf(r.occurrence) {
		if c.comparesWithText && strings.EqualFold(c.columns[0].name, name) {
			harmless++
		}
	}
	byPosition := slices.ContainsFunc(slices.Concat(b.GroupBy, b.OrderBy), func(e sqlparse.Expression) bool {
		key, _, _ := e.SortKey()
		_, isConstant := key.Constant()
		return isConstant
	})
	return byPosition || harmless < countName(r.Tree.Whole(), name)
}

func countName(e sqlparse.Expression, name string) (n int) {
	for other := range e.Names() {
		if strings.EqualFold(other, name) {
			n++
		}
	}
	return n
}

// excluding returns the edits that add a condition to a block's WHERE clause, which excludes the keys of the replacements. They
// only insert text, because a subquery in the clause may have edits of its own.
func excluding(block *sqlparse.QueryBlock, replacements ...*replacement) []edit {
	start, end := block.WhereClause.Offsets()
	opening, closing := "(", ") AND "
	if block.WhereClause.Empty() {
		opening, closing = " WHERE ", ""
	}
	return []edit{
		{start, start, func(b *builder) { b.text(opening) }},
		{end, end, func(b *builder) {
			b.text(closing)
			for i, r := range replacements {
				b.text(separator(i, " AND "))
				r.writeExclusion(b)
			}
		}},
	}
}

func (r *replacement) writeExclusion(b *builder) {
	switch {
	case len(r.keys) == 0:
		b.text("1 = 1")
	case len(r.block.From) > 1: // An outer join may have no row of the table.
		b.text("(", b.quote(r.item.Qualifier()), ".", b.quote(r.keyColumns[0].Name), " IS NULL OR ")
		r.writeKeys(b, " NOT")
		b.text(")")
	default:
		r.writeKeys(b, " NOT")
	}
}

func (r *replacement) writeKeys(b *builder, negation string) {
	b.text("(")
	for i, c := range r.keyColumns {
		b.text(separator(i, ", "), b.quote(r.item.Qualifier()), ".", b.quote(c.Name))
	}
	b.text(")", negation)
	b.oneOf(r.keyColumns, r.keys)
}

// write writes the subquery and its alias.
func (r *replacement) write(b *builder) {
	alias := b.quote(r.item.Qualifier())
	limit, isLimited := r.innerLimit()
	b.text("(")
	if r.Table.Bounds != "" { // A row may have moved to another partition.
		b.text("SELECT * FROM (")
		defer b.text(" WHERE ", r.Table.Bounds, ") AS ", alias)
	}
	if isLimited {
		b.text("SELECT * FROM (")
	}
	b.text("SELECT ")
	for i, c := range r.columns {
		b.text(separator(i, ", "))
		r.writeColumn(b, c)
	}
	r.writeStoredRows(b)
	if isLimited {
		for i, e := range r.block.OrderBy {
			b.text(cmp.Or(separator(i, ", "), " ORDER BY "))
			b.expression(e)
		}
		b.text(" LIMIT ", strconv.FormatInt(limit, 10), ") AS ", alias)
	}
	if len(r.added) > 0 {
		b.text(" UNION ALL SELECT ")
		b.columnList(r.columns)
		r.writeAddedRows(b)
	}
	b.text(") AS ", alias)
}

// writeAddedRows writes the FROM and WHERE of the committed versions.
func (r *replacement) writeAddedRows(b *builder) {
	b.text(" FROM ")
	b.typedRows(r.Table, r.columns, r.added, 0)
	b.text(" AS ", b.quote(r.item.Qualifier()), " WHERE ")
	if r.Dialect == schema.PostgreSQL { // Fail if the table has just got row-level security, which these rows would bypass.
		b.text("1 / CAST(NOT row_security_active(CAST(", strconv.FormatUint(uint64(r.Table.OID), 10), " AS oid)) AS int) = 1")
	} else {
		b.text("1 = 1")
	}
}

// writeOwnCondition appends the block's WHERE clause to an earlier condition.
func (r *replacement) writeOwnCondition(b *builder) {
	if where := r.block.WhereClause; !where.Empty() {
		b.text(" AND (")
		b.expression(where)
		b.text(")")
	}
}

// writeColumn writes a column of the first arm, with the credits of its rows.
func (r *replacement) writeColumn(b *builder, c schema.Column) {
	name := b.quote(c.Name)
	if !r.isCredited(c.Name) {
		b.text(name)
		return
	}
	if r.Dialect == schema.PostgreSQL {
		b.text("CAST(")
	}
	b.text(name, " + CASE")
	for _, o := range r.credited {
		if amount := o.credits[c.Name]; amount != nil {
			b.text(" WHEN ")
			key, _ := r.valuesFor(r.keyColumns, o.key)
			for i, k := range r.keyColumns {
				b.text(separator(i, " AND "), b.quote(k.Name), k.Equals())
				b.value(k, key[i])
			}
			b.text(" THEN ")
			r.writeAmount(b, amount)
		}
	}
	b.text(" ELSE 0 END")
	if r.Dialect == schema.PostgreSQL {
		b.text(" AS ", c.Cast, ")")
	}
	b.text(" AS ", name)
}

func (r *replacement) writeAmount(b *builder, amount *big.Rat) {
	if r.Dialect == schema.PostgreSQL { // An argument lets the driver reuse the prepared statement.
		b.value(schema.Column{DatabaseType: "numeric", Cast: "numeric"}, image.Decimal(decimalText(amount)))
	} else {
		b.text(decimalText(amount))
	}
}

func (r *replacement) isCredited(name string) bool {
	return slices.ContainsFunc(r.credited, func(o override) bool { return o.credits[name] != nil })
}

// filtersInside reports whether the first arm can have the query's whole WHERE clause.
func (r *replacement) filtersInside() bool { return len(r.credited) == 0 && r.IsSimple() }

// writeStoredRows writes the FROM and WHERE of the first arm.
func (r *replacement) writeStoredRows(b *builder) {
	b.text(" FROM ", r.Table.Quoted(r.Dialect), " AS ", b.quote(r.item.Qualifier()), " WHERE ")
	r.writeExclusion(b)
	if r.allColumns {
		r.writeWidthCheck(b)
	}
	if r.filtersInside() {
		r.writeOwnCondition(b)
		return
	}

	// The server does not look rows up in a UNION. So repeat the joins with unchanged tables too, which may select few rows.
	isUsable := func(used column) bool {
		return used.of == r.occurrence && !r.isCredited(used.name) || used.of.block == r.block && len(r.overrides[used.of.Table]) == 0
	}
	var own, others []*condition
	for _, c := range conditionsOf(r.occurrence) {
		switch {
		case c.block != r.block || slices.ContainsFunc(c.columns, func(used column) bool { return !isUsable(used) }):
		case c.only(r.occurrence):
			own = append(own, c)
		default:
			others = append(others, c)
		}
	}
	qualifier := func(o *occurrence) string { return o.item.Qualifier() }
	b.conditions(own, qualifier)
	partners, joins := connected(r.occurrence, others, func([]*occurrence) bool { return true })
	for i, partner := range partners {
		b.text(cmp.Or(separator(i, ", "), " AND EXISTS (SELECT 1 FROM "), partner.Table.Quoted(r.Dialect), " AS ", b.quote(qualifier(partner)))
	}
	if len(partners) > 0 {
		b.text(" WHERE 1 = 1")
		b.conditions(joins, qualifier)
		b.text(")")
	}
}

// writeWidthCheck writes a true condition that the server refuses if the table has gained a column, which the result would lack.
func (r *replacement) writeWidthCheck(b *builder) {
	var nulls []string
	for _, c := range r.Table.Columns {
		if !c.Hidden || r.Dialect != schema.MySQL {
			nulls = append(nulls, "NULL")
		}
	}
	noRow := "SELECT * FROM " + r.Table.Quoted(r.Dialect) + " WHERE 1 = 0"
	if r.Dialect == schema.MySQL { // A UNION would need a temporary table. MySQL and MariaDB disagree on the comparison's value.
		b.text(" AND COALESCE((", noRow, ") <=> (", strings.Join(nulls, ", "), "), 0) >= 0")
	} else {
		b.text(" AND EXISTS (", noRow, " UNION ALL SELECT ", strings.Join(nulls, ", "), ")")
	}
}

// innerLimit returns the number of stored rows that the query can need, if it has a LIMIT and sorts by plain columns.
func (r *replacement) innerLimit() (rows int64, ok bool) {
	isOther := func(e sqlparse.Expression) bool { _, _, isColumn := r.sortColumn(r.occurrence, e); return !isColumn }
	if !r.filtersInside() || r.block.Combines || slices.ContainsFunc(r.block.OrderBy, isOther) {
		return 0, false
	}
	limit, hasLimit := integer(r.constant(r.block.Limit))
	offset, hasOffset := integer(r.constant(r.block.Offset))
	return limit + offset, hasLimit && (hasOffset || r.block.Offset.Kind == 0) && limit >= 0 && offset >= 0 && limit+offset >= 0
}
