package committed

import (
	"cmp"
	"database/sql/driver"
	"math"
	"slices"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// condition is one conjunct that the rows of a group pass. Leaving a condition out of a test only makes more changes matter,
// so every doubt about it makes it unusable.
type condition struct {
	group *group
	// block is the block whose text has the condition, if any.
	block *sqlparse.QueryBlock
	// resolve fills in the fields below when they are first needed. Most plans never meet an undecided change.
	resolve func()

	usable bool
	parts  []part
	// columns lists the columns among parts.
	columns []column
	// rejectsNull is set if the condition is false when one of its columns is NULL.
	rejectsNull bool
	// comparesWithText is set if it only tests whether its column equals one of several texts.
	comparesWithText bool
	// integers is set if it compares its column with integers.
	integers *integerTest
	// isNull is set if it is "column IS NULL", which ORMs add for soft deletes.
	isNull bool
	// needsIndex is set for a full-text search, which only stored rows can be tested against.
	needsIndex bool
	// hasWitness is set if addWitness has added conditions that stand in for this one.
	hasWitness bool
}

// part is a piece of a condition: a column, or SQL that write appends.
type part struct {
	column column
	write  func(*builder)
}

func textPart(sql string) part { return part{write: func(b *builder) { b.text(sql) }} }

func (g *group) add(c *condition) {
	c.group = g
	g.conditions = append(g.conditions, c)
}

// equality returns the condition that two columns are equal.
func equality(a, b column) *condition {
	return &condition{usable: true, rejectsNull: true, columns: []column{a, b}, parts: []part{{column: a}, textPart(" = "), {column: b}}}
}

func (p *Plan) addConditions(g *group, b *sqlparse.QueryBlock, s *scope, conjuncts []sqlparse.Expression) {
	for _, e := range conjuncts {
		c := &condition{block: b}
		c.resolve = func() {
			if columns, search, ok := e.FullTextSearch(); ok {
				c.usable, c.needsIndex = p.appendFullTextSearch(c, s, columns, search), true
				return
			}
			c.usable = p.appendExpression(c, s, e)
			c.isNull = e.TestsForNull()
			if comparison, ok := e.Comparison(); ok && c.usable {
				c.rejectsNull = true
				p.noteConstants(c, comparison.Operator, comparison.Values)
			}
		}
		g.add(c)
	}
}

// appendExpression appends the parts and columns of e to c. It returns false if a test cannot evaluate e.
func (p *Plan) appendExpression(c *condition, s *scope, e sqlparse.Expression) bool {
	if e.Empty() || !e.IsSelfContained() || !p.callsAreRepeatable(e) {
		return false
	}
	var constants []*sqlparse.FromItem
	for _, term := range e.Terms() {
		switch item := s.constantOf(term, c); {
		case item != nil:
			c.parts = append(c.parts, textPart(term.Text))
			if !slices.Contains(constants, item) {
				constants = append(constants, item)
			}
		case term.Column != "":
			resolved, ok := s.resolve(term)
			if !ok {
				return false
			}
			c.parts = append(c.parts, part{column: resolved})
			c.columns = append(c.columns, resolved)
		case term.Param > len(p.Args):
			return false
		default:
			c.parts = append(c.parts, part{write: func(b *builder) { b.terms(term) }})
		}
	}
	if constants != nil {
		c.parts = existsIn(constants, c.parts)
	}
	return true
}

// appendFullTextSearch is like appendExpression for MATCH (columns) AGAINST (search).
func (p *Plan) appendFullTextSearch(c *condition, s *scope, columns []sqlparse.Term, search sqlparse.Expression) bool {
	for i, term := range columns {
		resolved, ok := s.resolve(term)
		if !ok {
			return false
		}
		c.parts = append(c.parts, textPart(cmp.Or(separator(i, ", "), "MATCH (")), part{column: resolved})
		c.columns = append(c.columns, resolved)
	}
	c.parts = append(c.parts, textPart(") AGAINST ("), part{write: func(b *builder) { b.expression(search) }}, textPart(")"))
	lacksArgument := func(term sqlparse.Term) bool { return term.Param > len(p.Args) }
	return p.callsAreRepeatable(search) && !slices.ContainsFunc(search.Terms(), lacksArgument)
}

func (p *Plan) callsAreRepeatable(e sqlparse.Expression) bool {
	return !p.callsImplicitly && !slices.ContainsFunc(e.Calls(), func(call sqlparse.Call) bool {
		f, err := p.catalog.Function(call)
		return err != nil || !f.Repeatable
	})
}

// constant returns the value of a literal or a placeholder in one of the driver's basic types, or nil.
func (p *Plan) constant(v sqlparse.Value) any {
	if v.Kind != sqlparse.ValueParam {
		return v.Literal
	}
	if v.Param >= len(p.Args) {
		return nil
	}
	plain, _ := driver.DefaultParameterConverter.ConvertValue(p.Args[v.Param])
	return plain
}

// noteConstants records what can be said without the database about a comparison of c's column with values.
func (p *Plan) noteConstants(c *condition, operator string, values []sqlparse.Value) {
	constants := make([]any, len(values))
	for i, v := range values {
		constants[i] = p.constant(v)
	}
	isOID := func(used column) bool {
		definition, _ := used.of.Table.Column(used.name)
		return definition.DatabaseType == "oid"
	}
	if !slices.ContainsFunc(c.columns, isOID) { // An oid takes -1 for 4294967295.
		c.integers = integerTestOf(operator, constants)
	}
	isOther := func(v any) bool { _, isText := v.(string); return !isText }
	c.comparesWithText = operator == "=" && len(constants) > 0 && !slices.ContainsFunc(constants, isOther)
}

// integerTest compares a column with integers, which every database does in the same way.
type integerTest struct {
	operator string
	values   []int64 // sorted for the operator =
}

// integerTestOf returns nil unless all values are integers.
func integerTestOf(operator string, values []any) *integerTest {
	t := &integerTest{operator: operator}
	for _, v := range values {
		n, ok := integer(v)
		if !ok {
			return nil
		}
		t.values = append(t.values, n)
	}
	if len(t.values) == 0 {
		return nil
	}
	if operator == "=" {
		slices.Sort(t.values)
	}
	return t
}

func integer(v any) (int64, bool) {
	switch n := v.(type) {
	case int32:
		return int64(n), true
	case int64:
		return n, true
	case uint64:
		return int64(n), n <= math.MaxInt64
	}
	return 0, false
}

func (t *integerTest) passes(n int64) bool {
	order := cmp.Compare(n, t.values[0])
	switch t.operator {
	case "<":
		return order < 0
	case "<=":
		return order <= 0
	case ">":
		return order > 0
	case ">=":
		return order >= 0
	case "BETWEEN":
		return order >= 0 && n <= t.values[1]
	}
	_, found := slices.BinarySearch(t.values, n)
	return found
}

// evaluate tests a version without the database, if that is certain to agree. A version that lacks the value passes.
func (c *condition) evaluate(v version) (passes, decided bool) {
	if c.integers == nil && !c.isNull {
		return false, false
	}
	value, known := v.value(c.columns[0].name)
	n, isInteger := integer(value)
	switch {
	case !known:
		return true, true
	case c.isNull: // MySQL takes a zero date for NULL.
		return value == nil, value == nil
	case value == nil:
		return !c.rejectsNull, true
	}
	return isInteger && c.integers.passes(n), isInteger
}

// only reports whether o is the condition's only table.
func (c *condition) only(o *occurrence) bool {
	return !slices.ContainsFunc(c.columns, func(used column) bool { return used.of != o })
}

// conditionsOf returns the conditions that a row of o must pass, together with rows of other tables, to affect the statement.
//
// These are the conditions of its group and of that group's ancestors. But a condition on the nullable side of an outer
// join, such as "o.id IS NULL", can hold without a row there. It counts only if it rejects NULL. Such a row then exists, so
// the conditions of its own group count too.
func conditionsOf(o *occurrence) (all []*condition) {
	var active []*group
	activate := func(g *group) {
		for ; g != nil && !slices.Contains(active, g); g = g.parent {
			active = append(active, g)
		}
	}
	activate(o.group)
	for i := 0; i < len(active); i++ { // active grows
		for _, c := range active[i].conditions {
			if c.resolve != nil {
				c.resolve()
				c.resolve = nil
			}
			mayBeMissing := func(used column) bool { return !c.group.within(used.of.group) }
			if !c.usable || len(c.columns) == 0 || !c.rejectsNull && slices.ContainsFunc(c.columns, mayBeMissing) {
				continue
			}
			all = append(all, c)
			for _, used := range c.columns {
				activate(used.of.group)
			}
		}
	}
	return all
}
