package migrate

import (
	"go/ast"
	"go/types"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file finds the writes through database/sql that have no context, such as db.Exec("UPDATE …"). seata-go runs them
// outside of any global transaction, whereas Qiao's data sources refuse them (client.StrictWrites). Only the user knows
// whether such a write has lost its transaction or is meant to be local, so each becomes a manual task.

const passContext = "pass the global transaction's context, or one from datasource.AllowLocal if the write is meant to be local"

// These are the instructions for a statement, and for a local transaction.
const (
	refusedStatement = "Qiao's data sources refuse a write without a context; " + passContext
	refusedLocalTx   = "Qiao's data sources refuse the writes of a local transaction without a context; use BeginTx, and " + passContext
)

// checkContextlessWrite records call if it may write through a *sql.DB or *sql.Conn, and has no context or an empty one.
func (r *rewriter) checkContextlessWrite(call *ast.CallExpr) {
	selector, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return
	}
	method, ok := r.info.Uses[selector.Sel].(*types.Func)
	if !ok || method.Pkg() == nil || method.Pkg().Path() != "database/sql" {
		return
	}
	args := call.Args
	if params := method.Signature().Params(); params.Len() > 0 && params.At(0).Name() == "ctx" {
		if len(args) == 0 || !r.isEmptyContext(args[0]) {
			return
		}
		args = args[1:]
	}

	instruction := refusedStatement
	switch method.Name() {
	case "Begin", "BeginTx":
		instruction = refusedLocalTx
	case "Exec", "ExecContext":
		if writes, known := r.statementWrites(args); known && !writes {
			return
		}
	case "Query", "QueryContext", "QueryRow", "QueryRowContext":
		if writes, _ := r.statementWrites(args); !writes {
			return
		}
	default:
		return
	}
	r.contextlessWrites = append(r.contextlessWrites, Left{r.source.name, r.line(selector.Sel.Pos()), "sql." + method.Name(), instruction})
}

// statementWrites reports whether the SQL text in args[0] changes rows. known is false if the text is not a constant.
func (r *rewriter) statementWrites(args []ast.Expr) (writes, known bool) {
	if len(args) == 0 {
		return false, false
	}
	text, known := r.constantString(args[0])
	return known && (sqlparse.Writes(schema.MySQL, text) || sqlparse.Writes(schema.PostgreSQL, text)), known
}

// isEmptyContext reports whether n is context.Background() or context.TODO().
func (r *rewriter) isEmptyContext(n ast.Expr) bool {
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return false
	}
	selector, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return false
	}
	target, _ := r.importPathOf(selector.X)
	return target == "context" && (selector.Sel.Name == "Background" || selector.Sel.Name == "TODO")
}
