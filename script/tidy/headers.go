package tidy

import (
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// allowanceFile lists the files that predate the rule against assignments in if and switch headers, and how many each may
// have. It is a file, not a comparison with a commit, so that the rule works in a clone without history.
const allowanceFile = "script/tidy/headers.txt"

const allowanceComment = `# Assignments in if and switch headers that each older file may keep. Add no line, and raise no number.
# Rename the line of a file that moves. To lower the numbers: go test ./script/tidy -run Allowance -lower
`

// allowance maps a file to the number of assignments that it may have in headers.
type allowance map[string]int

// readAllowance reads allowanceFile. A tree without that file allows none.
func readAllowance(tree fs.FS) (allowance, error) {
	text, err := fs.ReadFile(tree, allowanceFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	allowed := allowance{}
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		name, number, _ := strings.Cut(line, " ")
		count, err := strconv.Atoi(number)
		if err != nil {
			return nil, fmt.Errorf("%s: want a file and a number, got %q", allowanceFile, line)
		}
		allowed[name] = count
	}
	return allowed, nil
}

// loweredAllowance returns new contents for allowanceFile, in which each number is lowered to the number of assignments
// that the file still has. It never raises a number.
func loweredAllowance(tree fs.FS) (string, error) {
	t, err := readTree(tree)
	if err != nil {
		return "", err
	}
	used := allowance{}
	for _, p := range t.packages {
		for _, file := range p.files {
			used[file.name] = min(t.allowed[file.name], len(headerAssignments(file.ast)))
		}
	}
	var text strings.Builder
	text.WriteString(allowanceComment)
	for _, name := range slices.Sorted(maps.Keys(used)) {
		if used[name] > 0 {
			fmt.Fprintln(&text, name, used[name])
		}
	}
	return text.String(), nil
}

// checkHeaders reports a file that has more assignments in if and switch headers than its allowance. It lists every
// such assignment, because the count does not show which of them is new.
func (t *tally) checkHeaders(file sourceFile) {
	found := headerAssignments(file.ast)
	allowed := t.allowed[file.name]
	if len(found) <= allowed {
		return
	}
	advice := "assign in a statement of its own before the if or switch, or declare a variable with :="
	if allowed > 0 {
		advice += fmt.Sprintf(" (the file has %d such headers, and %s allows %d)", len(found), allowanceFile, allowed)
	}
	for _, statement := range found {
		t.add(file.name, t.line(statement.Pos()), "header", "%s", advice)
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
