package tidy

import (
	"go/ast"
	"go/token"
	"slices"
)

// checkSleeps finds tests that wait for a fixed time, which is too long on most machines and
// too short on a busy one. A loop may pause that looks again and again for an event, and the
// clock of testing/synctest costs nothing. A test that must sleep all the same says why at the
// end of the line.
func (t *tally) checkSleeps(file sourceFile) {
	if slices.ContainsFunc(file.ast.Imports, func(spec *ast.ImportSpec) bool { return importPath(spec) == "testing/synctest" }) {
		return
	}
	allowed := map[int]bool{} // lines; a case of a select is a deadline
	for _, group := range file.ast.Comments {
		allowed[t.line(group.Pos())] = true
	}
	ast.Inspect(file.ast, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CommClause:
			if n.Comm != nil {
				allowed[t.line(n.Comm.Pos())] = true
			}
		case *ast.ForStmt:
			for _, pause := range pauses(n) {
				allowed[t.line(pause.Pos())] = true
			}
		case *ast.ExprStmt:
			if line := t.line(n.Pos()); isSleep(n.X) && !allowed[line] {
				t.add(file.name, line, "sleep", "wait for an event, or say at the end of the line why it takes time")
			}
		}
		return true
	})
}

// pauses returns the statements between two looks of a loop that goes on until something
// holds, and does not count.
func pauses(loop *ast.ForStmt) []ast.Stmt {
	if _, counts := loop.Post.(*ast.IncDecStmt); counts {
		return nil
	}
	var all []ast.Stmt
	if loop.Post != nil {
		all = append(all, loop.Post)
	}
	if loop.Cond != nil {
		all = append(all, loop.Body.List...)
	}
	return all
}

// isSleep finds time.Sleep(d) and <-time.After(d).
func isSleep(n ast.Expr) bool {
	name := "Sleep"
	if receive, ok := n.(*ast.UnaryExpr); ok && receive.Op == token.ARROW {
		n, name = receive.X, "After"
	}
	call, ok := n.(*ast.CallExpr)
	return ok && isSelector(call.Fun, "time", name)
}
