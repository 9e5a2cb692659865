package tidb

import (
	"github.com/pingcap/tidb/pkg/parser/ast"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Names lists the tables that a statement names, and the functions and procedures that it calls, including built-in
// functions. A qualified name is returned as "schema.name". Names fails if the text does not parse. It also fails for
// PREPARE and EXECUTE, which hide the statement that the server will run.
func (Parser) Names(sql string, mode sqlparse.Mode) (tables, functions []string, err error) {
	src, err := sqlparse.NewSource(mode, sql)
	if err != nil {
		return nil, nil, err
	}
	returning := ""
	node, err := parseText(src.Text(), mode)
	if err != nil {
		node, returning, err = parseOutline(src, err)
	}
	if err != nil {
		return nil, nil, err
	}
	switch node.(type) {
	case *ast.PrepareStmt, *ast.ExecuteStmt:
		return nil, nil, sqlparse.Refuse("PREPARE or EXECUTE as text", "use the prepared statements of database/sql")
	}
	var v nameVisitor
	node.Accept(&v)
	if returning != "" {
		query, err := parseText(returning, mode)
		if err != nil {
			return nil, nil, err
		}
		query.Accept(&v)
	}
	return v.tables, v.functions, nil
}

// nameVisitor collects the names of all tables and functions in a syntax tree.
type nameVisitor struct{ tables, functions []string }

func (v *nameVisitor) Enter(n ast.Node) (ast.Node, bool) {
	switch n := n.(type) {
	case *ast.TableName:
		v.tables = append(v.tables, qualified(n.Schema, n.Name))
	case *ast.FuncCallExpr:
		// The parser turns a literal such as DATE '2020-01-01' into a call.
		if name := n.FnName.L; name != ast.DateLiteral && name != ast.TimeLiteral && name != ast.TimestampLiteral {
			v.functions = append(v.functions, qualified(n.Schema, n.FnName))
		}
	}
	return n, false
}

func (v *nameVisitor) Leave(n ast.Node) (ast.Node, bool) { return n, true }

func qualified(schema, name ast.CIStr) string {
	if schema.O == "" {
		return name.O
	}
	return schema.O + "." + name.O
}
