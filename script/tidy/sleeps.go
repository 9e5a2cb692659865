package tidy

import (
	"go/ast"
	"go/token"
	"slices"
)

// checkSleeps reports tests that sleep for a fixed time. Such a delay is needlessly long on most machines, and too
// short on a busy machine. These cases are allowed:
//
//   - a pause in a loop that polls for an event;
//   - a file that imports testing/synctest, whose fake clock takes no real time;
//   - a sleep with a comment at the end of the line that explains it.
func (t *checker) checkSleeps(file sourceFile) {
	if slices.ContainsFunc(file.ast.Imports, func(spec *ast.ImportSpec) bool { return importPath(spec) == "testing/synctest" }) {
		return
	}
	// allowed holds the lines that may sleep. They include select cases, where time.After is a timeout.
	allowed := map[int]bool{}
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
			for _, pause := range pollingStatements(n) {
				allowed[t.line(pause.Pos())] = true
			}
		case *ast.ExprStmt:
			if line := t.line(n.Pos()); isSleep(n.X) && !allowed[line] {
				t.report(file.name, line, "sleep", "wait for an event, or say at the end of the line why it takes time")
			}
		}
		return true
	})
}

// pollingStatements returns the statements of a polling loop that run between two checks of its condition. It returns nil for a
// counting loop, such as "for i := 0; i < n; i++".
func pollingStatements(loop *ast.ForStmt) []ast.Stmt {
	if _, isCountingLoop := loop.Post.(*ast.IncDecStmt); isCountingLoop {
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

// isSleep reports whether n is time.Sleep(d) or <-time.After(d).
func isSleep(n ast.Expr) bool {
	name := "Sleep"
	if receive, ok := n.(*ast.UnaryExpr); ok && receive.Op == token.ARROW {
		n = receive.X
		name = "After"
	}
	call, ok := n.(*ast.CallExpr)
	return ok && isSelector(call.Fun, "time", name)
}
