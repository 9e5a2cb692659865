package tidb

import (
	"github.com/pingcap/tidb/pkg/parser/ast"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// selected fills in st.Selected from the query of an INSERT … SELECT.
func selected(src *sqlparse.Source, st *sqlparse.Statement, query ast.ResultSetNode) error {
	n, plain := query.(*ast.SelectStmt)
	if plain && n.Kind != ast.SelectStmtKindSelect {
		return sqlparse.Refuse("INSERT … TABLE, and VALUES ROW", "write INSERT … SELECT * FROM, or VALUES without ROW")
	}
	text, found := src.Select()
	if !found {
		return disagree("SELECT")
	}
	st.Selected = &sqlparse.Selected{Query: text}
	if st.Conflict != 0 && src.Has(sqlparse.Returning) {
		return sqlparse.Refuse("INSERT … SELECT with RETURNING that changes, replaces or skips rows", "leave RETURNING out")
	}
	if !plain {
		st.Selected.Choice = "a UNION"
		st.Selected.Once = once(query)
		return nil
	}
	if n.Limit != nil {
		st.Selected.Choice = "LIMIT"
	}
	if n.Fields != nil {
		st.Selected.Computed = computed(n.Fields.Fields)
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
	st.Selected.Once = once(clauses...)
	return nil
}

// once returns the name of a construct in the clauses that must not run twice, such as "RAND()". It returns "" if there
// is none.
func once(clauses ...ast.Node) string {
	v := &whereVisitor{}
	for _, clause := range clauses {
		clause.Accept(v)
	}
	if v.assigns {
		return "an assignment to a user variable"
	}
	return v.random
}

// computed returns the positions of the fields that may have a different value when the query runs again, in the form
// of sqlparse.Selected.Computed.
func computed(fields []*ast.SelectField) (places []int) {
	star := false
	for i, field := range fields {
		if field.WildCard != nil {
			star = true
			continue
		}
		v := &whereVisitor{}
		field.Expr.Accept(v)
		switch {
		case !v.varies && !v.assigns:
		case star:
			places = append(places, i-len(fields))
		default:
			places = append(places, i)
		}
	}
	return places
}
