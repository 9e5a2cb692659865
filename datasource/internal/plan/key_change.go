package plan

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// checkKeyAssignment refuses the assignment of v to a key column if AT cannot learn the new keys. Only the rows show whether
// an accepted assignment changes a key, so the executor decides the rest.
func (in Input) checkKeyAssignment(t Target, column string, v sqlparse.Value) error {
	switch {
	case preservesKey(v):
		return nil
	case t.Statement.Conflict != 0:
		return KeyChanged(t.Table, column, "an upsert does not show which row gets which key")
	case v.Kind == sqlparse.ValueExpr && !in.Predictable(v.Expr) && !in.ReturnsNewKey(t):
		return KeyChanged(t.Table, column, "its new value cannot be computed beforehand")
	}
	return nil
}

// preservesKey reports whether an assignment of v leaves a key column as it is. That is assumed for the column's own value (id
// = id), and for the value that an upsert tried to insert (id = VALUES(id)).
func preservesKey(v sqlparse.Value) bool {
	return v.Kind == sqlparse.ValueSame || v.Kind == sqlparse.ValueInserted
}

// Predictable reports whether a query can compute the value of an assigned expression before the statement runs.
func (in Input) Predictable(e sqlparse.Expr) bool { return e.SQL != "" && !in.Statement.ChangesSession }

// ReturnsNewKey reports whether the statement returns the new key of t's row, if it has only one.
func (in Input) ReturnsNewKey(t Target) bool {
	return in.Dialect.Capabilities().ReturnsImages && t.View == nil && in.Statement.Joined == nil
}

// CheckKeyChange refuses a change of primary keys whose effects AT could not undo. Call it once ChangesKeys is set.
func (t Target) CheckKeyChange() error {
	if err := t.CheckLeftovers(); err != nil || !t.Table.Partitioned {
		return err
	}
	// The server moves a row to another partition with a DELETE and an INSERT.
	if len(t.Table.Cascades(nil)) > 0 {
		return sqlparse.Refuse("table "+t.Table.Name+": a change of the key may move a row to another partition, and set off ON DELETE actions",
			"delete the row and insert it anew")
	}
	for _, h := range slices.Concat(t.Table.Hazards, t.Table.Leftovers) {
		if (h.Insert || h.Delete) && h.Trigger != "" {
			return sqlparse.Refuse("table "+t.Table.Name+": "+h.Reason, h.Remedy)
		}
	}
	return nil
}

// Evaluating returns queries for the primary key of the rows of t, followed by the value that the expression e of an UPDATE
// assigns to column c. keys are the rows' current keys. A join may return further rows, and a row several times.
func (p Plan) Evaluating(t Target, c schema.Column, e sqlparse.Expr, keys [][]any) (queries []dialect.Statement) {
	d := p.Dialect
	named := t.Named()
	qualifier := t.Statement.Qualifier()
	var columns []schema.Column
	for _, name := range named.PrimaryKey {
		key, _ := named.Column(name)
		columns = append(columns, key)
	}
	list := sqlparse.Expr{SQL: d.SelectList(qualifier, columns) + ", " + image.SelectComputed(d.ID(), c, e.SQL), Params: e.Params}
	if j := p.Statement.Joined; j != nil {
		if d.Capabilities().ReturnsImages { // On PostgreSQL, the placeholders of e are numbered after those of the clauses.
			list.Params = nil
		}
		b := p.Build().Clause("WITH ", j.With).Clause(" SELECT ", list).Clause(" FROM ", j.From).Clause(" WHERE ", p.Statement.Where)
		for _, param := range e.Params[len(list.Params):] {
			b.Args = append(b.Args, p.Args[param])
		}
		return []dialect.Statement{b.Text(d.NoLimit() + d.ForUpdate(dialect.LockValues, qualifier)).Statement}
	}
	for chunk := range slices.Chunk(keys, d.Capabilities().MaxKeys) {
		where, args := image.WhereKeysOf(d.ID(), qualifier, named, chunk, len(e.Params)+1)
		b := p.Build().Clause("SELECT ", list).Text(" FROM " + d.QuoteTable(named.Schema, p.Statement.Table) + " AS " + d.Quote(qualifier))
		queries = append(queries, b.Text(" WHERE "+where+d.NoLimit()+d.ForUpdate(dialect.LockValues, ""), args...).Statement)
	}
	return queries
}

// KeyChanged returns an error that wraps ErrPrimaryKeyChanged, and says why the new values of a key column are unknown.
func KeyChanged(table *schema.Table, column, why string) error {
	return fmt.Errorf("%w: table %s, column %s: %s; use a plain UPDATE, and pass the new key as an argument", ErrPrimaryKeyChanged, table.Name, column, why)
}
