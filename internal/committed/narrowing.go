package committed

import (
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A test leaves out the conditions that it cannot evaluate on images. If such a condition is a statement's only one, it would
// wait for a whole table. This file finds a substitute for the common kinds.

// addWitness narrows a condition such as "id IN (SELECT …)", which holds only for a row with a partner in the subquery's
// tables. It adds these tables a second time, as a join. Their first occurrences must stay apart from it, because with a LIMIT,
// a row matters even if it has no partner.
func (p *Plan) addWitness(c *condition, e sqlparse.Expression, s *scope) error {
	outer, query := e.SemiJoin()
	if query == nil || len(query.With) > 0 || len(query.Blocks) != 1 || query.Blocks[0].Kind != sqlparse.Read || alwaysHasRow(query.Blocks[0]) {
		return nil
	}
	b, first := query.Blocks[0], len(p.occurrences)
	p.inWitness = true
	inner, err := p.addBlock(b, s, c.group)
	p.inWitness = false
	if err != nil {
		return err
	}
	for _, o := range p.occurrences[first:] {
		o.role = witness
	}
	c.hasWitness = outer.Column == ""
	if left, found := s.resolve(outer); found && len(b.List) == 1 {
		if right, found := inner.columnOf(b.List[0].Expression); found {
			c.group.add(equality(left, right))
			c.hasWitness = true
		}
	}
	return nil
}

// correlate treats a condition "column IN (subquery)" of the block b like EXISTS, so that a row of the subquery matters only if
// it has a partner in b. result and g are the subquery's columns and group.
func correlate(b *sqlparse.QueryBlock, s *scope, sub *sqlparse.Compound, result *source, g *group) {
	if result.incomplete || len(result.columns) != 1 || len(sub.Blocks[0].List) != 1 {
		return
	}
	at, _ := sub.Blocks[0].List[0].Offsets()
	for _, e := range b.Where {
		outer, query := e.SemiJoin()
		if query == nil || outer.Column == "" || !e.TestsMembership() || len(query.Blocks) != 1 || len(query.Blocks[0].List) != 1 {
			continue
		}
		start, _ := query.Blocks[0].List[0].Offsets()
		if left, found := s.resolve(outer); found && start == at {
			for _, right := range result.columns {
				g.add(equality(left, right))
			}
		}
	}
}

// isConstant reports whether a test can repeat an item that has added no table, as the values of a bulk update. It
// must not refer to the items before it.
func (p *Plan) isConstant(item *sqlparse.FromItem, s *scope) bool {
	isColumn := func(term sqlparse.Term) bool { return term.Column != "" }
	isFunction := !item.Arguments.Empty() && countName(item.Reference, "select") == 0 && !slices.ContainsFunc(item.Arguments.Terms(), isColumn)
	isOutermost := s.text.own && s.parent.parent == nil && len(s.parent.sources) == 0 && len(p.Tree.Root.With) == 0
	return (item.Query != nil && !item.Lateral || isFunction) && item.Alias != "" && isOutermost && p.callsAreRepeatable(item.Reference)
}

// constantOf returns the constant item of which a term is a column, if every row that passes c has a row of it. Otherwise it
// returns nil.
func (s *scope) constantOf(term sqlparse.Term, c *condition) *sqlparse.FromItem {
	for _, src := range s.sources {
		if src.constant != nil && strings.EqualFold(src.qualifier, term.Qualifier) && c.group.within(src.group) {
			return src.constant
		}
	}
	return nil
}

// existsIn wraps a condition on constant items in an EXISTS over these items, so that a test needs no join.
func existsIn(items []*sqlparse.FromItem, parts []part) []part {
	from := part{write: func(b *builder) {
		b.text("EXISTS (SELECT 1 FROM ")
		for i, item := range items {
			b.text(separator(i, ", "))
			b.expression(item.Reference)
		}
		b.text(" WHERE ")
	}}
	return slices.Concat([]part{from}, parts, []part{textPart(")")})
}

// byStoredRows tests conditions that images cannot show, as on generated columns or a full-text index. It drops a version whose
// stored row fails them, provided that the row has had these values ever since.
func (t *tester) byStoredRows(o *occurrence, versions []version, changes []BranchChange) []version {
	conditions := slices.DeleteFunc(conditionsOf(o), func(c *condition) bool { return !c.only(o) || t.canEvaluate(c, o, versions) })
	key := slices.DeleteFunc(slices.Clone(o.Table.Columns), func(c schema.Column) bool { return !o.Table.IsKey(c.Name) })
	if len(conditions) == 0 || len(key) == 0 || slices.ContainsFunc(key, func(c schema.Column) bool { return !t.hasValues(c, versions) }) {
		return versions
	}
	columns := columnsOf(o, conditions)
	isTested := func(name string) bool { return hasColumn(columns, name) }
	isUsed := func(name string) bool {
		return isTested(name) || slices.ContainsFunc(o.Table.Dependents[name], isTested)
	}
	differs := map[uint64]bool{}
	for _, c := range slices.Concat(changes, t.own(o.Table)) {
		differs[c.Row] = differs[c.Row] || c.Before != nil && c.affects(o.Table, isUsed)
	}
	kept := slices.DeleteFunc(slices.Clone(versions), func(v version) bool { return !differs[v.Row] })
	stable := slices.DeleteFunc(slices.Clone(versions), func(v version) bool { return differs[v.Row] })

	return append(kept, passing(stable, key, func(rows [][]any, first int) ([]int64, bool) {
		b := &builder{Statement: t.Statement}
		keys, stored := b.quote("qiao:keys"), b.quote(t.alias(o))
		b.text("SELECT ", b.quote(numberColumn), " FROM ")
		b.typedRows(o.Table, key, rows, first)
		b.text(" AS ", keys, " WHERE NOT EXISTS (SELECT 1 FROM ", o.Table.Quoted(t.Dialect), " AS ", stored, " WHERE (1 = 1")
		b.conditions(conditions, t.alias)
		b.text(") IS NOT TRUE")
		for _, c := range key {
			b.text(" AND ", stored, ".", b.quote(c.Name), c.Equals(), keys, ".", b.quote(c.Name))
		}
		b.text(") LIMIT ", strconv.Itoa(len(rows)))
		return t.db(b.query(), true /* joins */)
	})...)
}
