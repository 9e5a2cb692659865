package tidb

import (
	"github.com/pingcap/tidb/pkg/parser/ast"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// fillSelected fills in st.Selected from the query of an INSERT … SELECT. AT may run
// that query separately to learn which rows are inserted, so the function records
// the parts that could differ in a second run. Choice names a clause that may select
// other rows, Once names a construct that must not run twice, and Computed lists the
// result columns whose values may vary.
func fillSelected(src *sqlparse.Source, st *sqlparse.Statement, query ast.ResultSetNode) error {
	n, isPlainSelect := query.(*ast.SelectStmt)
	if isPlainSelect && n.Kind != ast.SelectStmtKindSelect {
		return sqlparse.Refuse("INSERT … TABLE, and VALUES ROW", "write INSERT … SELECT * FROM, or VALUES without ROW")
	}
	text, found := src.Select()
	if !found {
		return refuseMismatch("SELECT")
	}
	st.Selected = &sqlparse.Selected{Query: text}
	if st.Conflict != 0 && src.Has(sqlparse.Returning) {
		return sqlparse.Refuse("INSERT … SELECT with RETURNING that changes, replaces or skips rows", "leave RETURNING out")
	}
	if !isPlainSelect {
		st.Selected.Choice = "a UNION"
		st.Selected.Once = unrepeatableConstruct(query)
		return nil
	}
	if n.Limit != nil {
		st.Selected.Choice = "LIMIT"
	}
	if n.Fields != nil {
		st.Selected.Computed = varyingColumns(n.Fields.Fields)
	}
	var clauses []ast.Node
	if n.From != nil {
		clauses = append(clauses, n.From)
	}
	if n.Where != nil {
		clauses = append(clauses, n.Where)
	}
	if n.OrderBy != nil {
		clauses = append(clauses, n.OrderBy)
	}
	st.Selected.Once = unrepeatableConstruct(clauses...)
	return nil
}

// unrepeatableConstruct returns the name of a construct in the clauses that must not run twice, such as "RAND()". It returns "" if there
// is none.
func unrepeatableConstruct(clauses ...ast.Node) string {
	v := &whereVisitor{}
	for _, clause := range clauses {
		clause.Accept(v)
	}
	if v.assignsVariable {
		return "an assignment to a user variable"
	}
	return v.randomCall
}

// varyingColumns returns the positions of the fields that may have a different value
// when the query runs again. Positions count from 0. After a "*", whose number of
// columns is unknown, they count from the end, so that the last column is -1.
func varyingColumns(fields []*ast.SelectField) (positions []int) {
	afterStar := false
	for i, field := range fields {
		if field.WildCard != nil {
			afterStar = true
			continue
		}
		v := &whereVisitor{}
		field.Expr.Accept(v)
		switch {
		case !v.varies && !v.assignsVariable:
		case afterStar:
			positions = append(positions, i-len(fields))
		default:
			positions = append(positions, i)
		}
	}
	return positions
}
