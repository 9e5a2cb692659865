package tidy

import (
	"go/ast"
	"go/token"
)

// checkHeaders reports each assignment in the header of an if or switch statement.
func (t *checker) checkHeaders(file sourceFile) {
	for _, statement := range headerAssignments(file.ast) {
		t.report(file.name, t.line(statement.Pos()), "header",
			"assign in a statement of its own before the if or switch, or declare a variable with :=")
	}
}

// headerAssignments returns the statements in if and switch headers that change a variable declared outside the header,
// as in "if err = f(); err != nil". A reader who looks only at the condition easily misses such an assignment.
func headerAssignments(file *ast.File) (found []ast.Stmt) {
	for n := range ast.Preorder(file) {
		var header ast.Stmt
		switch n := n.(type) {
		case *ast.IfStmt:
			header = n.Init
		case *ast.SwitchStmt:
			header = n.Init
		case *ast.TypeSwitchStmt:
			header = n.Init
		}
		switch header := header.(type) {
		case *ast.IncDecStmt:
			found = append(found, header)
		case *ast.AssignStmt:
			if header.Tok != token.DEFINE {
				found = append(found, header)
			}
		}
	}
	return found
}
