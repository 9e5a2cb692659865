package plan

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Given returns the argument of a placeholder, or the value of a literal. It returns nil for any other kind of value.
func (in Input) Given(v sqlparse.Value) any {
	if v.Kind == sqlparse.ValueParam {
		return in.Args[v.Param]
	}
	return v.Literal
}

// Builder assembles a new statement from clauses of the planned statement, and collects the arguments that these
// clauses use.
type Builder struct {
	dialect.Statement
	// text is the buffer behind Statement.SQL.
	text strings.Builder
	// args holds all arguments of the planned statement.
	args []any
}

// Build returns an empty Builder.
func (in Input) Build() *Builder { return &Builder{args: in.Args} }

// Text appends SQL text and the arguments for its placeholders.
func (b *Builder) Text(sql string, args ...any) *Builder {
	b.text.WriteString(sql)
	b.SQL = b.text.String()
	b.Args = append(b.Args, args...)
	return b
}

// Clause appends keyword, a clause of the planned statement, and the clause's arguments. It does nothing if the clause
// is empty.
func (b *Builder) Clause(keyword string, e sqlparse.Expr) *Builder {
	if e.SQL != "" {
		b.Text(keyword).Text(e.SQL)
		for _, i := range e.Params {
			b.Args = append(b.Args, b.args[i])
		}
	}
	return b
}

// Matching builds a SELECT of columns from the rows of t, a table of the statement,
// that the statement's joins, WHERE, ORDER BY and LIMIT select. The query has no
// locking clause.
func (p Plan) Matching(t Target, columns []schema.Column) *Builder {
	d := p.Dialect
	st := p.Statement
	b := p.Build()
	if j := st.Joined; j != nil {
		b.Clause("WITH ", j.With).Text(" SELECT " + d.SelectList(t.Statement.Qualifier(), columns))
		b.Clause(" FROM ", j.From).Clause(" WHERE ", st.Where)
	} else {
		const clauses = 256 // estimated length of the text after the column list
		list := d.SelectList("", columns)
		b.text.Grow(len(list) + clauses)
		b.Text("SELECT ").Text(list).Text(" FROM ").Text(d.QuoteTable(t.Named().Schema, st.Table))
		if st.Alias != "" {
			b.Text(" AS " + d.Quote(st.Alias))
		}
		b.Clause(" WHERE ", st.Where).Clause(" ORDER BY ", st.OrderBy).Clause(" LIMIT ", st.Limit)
	}
	// A session's default limit applies to queries but not to writes, so override it.
	if Writes(st) && (st.Limit.SQL == "" || st.Joined != nil) {
		b.Text(d.NoLimit())
	}
	return b
}

// Locking returns the query of Matching, with a locking clause that is as strong as the statement's own locks.
func (p Plan) Locking(t Target, columns []schema.Column) dialect.Statement {
	if !Writes(p.Statement) && p.Dialect.Capabilities().RowLocks {
		return p.Matching(t, columns).Text(" " + p.Statement.ForUpdateSuffix).Statement
	}
	lock := dialect.LockValues
	lockedTable := ""
	// A change that foreign keys act on takes the strongest lock, which also blocks
	// new references to the row.
	if len(t.Cascades()) > 0 {
		lock = dialect.LockRow
	}
	if p.Statement.Joined != nil {
		lockedTable = t.Statement.Qualifier()
	}
	return p.Matching(t, columns).Text(p.Dialect.ForUpdate(lock, lockedTable)).Statement
}

// Foresee returns a query that locks the rows that a DELETE within a WITH statement
// (strategy WritableCTE) will probably delete. AT needs them in advance only to find
// the rows that foreign keys will change. It returns false if no foreign key acts on
// the DELETE, or if no query can be built for it.
func (p Plan) Foresee(t Target, columns []schema.Column) (dialect.Statement, bool) {
	for _, q := range p.Statement.Wrapped.Queries {
		if q.Standalone != nil && q.Changes[0] == t.Statement && len(t.Cascades()) > 0 {
			p.Statement = q.Standalone
			return p.Locking(t, columns), true
		}
	}
	return dialect.Statement{}, false
}
