package tidy

import (
	"bytes"
	"go/ast"
	"path"
	"regexp"
	"slices"
	"strings"
)

// A file that exceeds this length needs a comment of the form "//tidy:long reason" above its package clause. The limit
// is meant to make the author consider a split, not to forbid long files.
const (
	maxFileLines = 800
	longMarker   = "//tidy:long "
)

// initMarker starts the comment that every init function must have in its doc comment. The text after the marker
// explains why importing the package needs a side effect.
const initMarker = "//tidy:init "

// vagueNames lists the names that files and directories may not have, because they say nothing about the contents.
var vagueNames = []string{"util", "utils", "common", "base", "impl", "helper", "helpers", "types", "misc"}

// machinePath matches absolute paths inside a user's home directory. The expression is assembled from pieces so that it
// does not match its own source.
var machinePath = regexp.MustCompile(`(?:^|[^\w.])(/(?:` + strings.Join([]string{`root/`, `home/\w+/`, `Users/\w+/`}, "|") + `))`)

// checkText reports machine-specific paths in a text file.
func (t *checker) checkText(name string, text []byte) {
	if bytes.IndexByte(text, 0) >= 0 {
		return // a binary file
	}
	for i, line := range bytes.Split(text, []byte("\n")) {
		if found := machinePath.FindSubmatch(line); found != nil {
			t.report(name, i+1, "path", "%q exists on one machine only", found[1])
		}
	}
}

// checkName reports a Go file whose name, or one of whose directories, is in vagueNames.
func (t *checker) checkName(name string) {
	stem := strings.TrimSuffix(strings.TrimSuffix(path.Base(name), ".go"), "_test")
	for _, part := range append(strings.Split(path.Dir(name), "/"), stem) {
		if slices.Contains(vagueNames, part) {
			t.report(name, 0, "name", "%q says nothing about what it holds", part)
		}
	}
}

// checkFile applies the style rules to one Go file, unless the file is generated.
func (t *checker) checkFile(file sourceFile) {
	if ast.IsGenerated(file.ast) {
		return
	}
	lines := t.fset.File(file.ast.Pos()).LineCount()
	if lines > maxFileLines && !hasLongMarker(file.ast) {
		t.report(file.name, 0, "long", "%d lines, over %d: divide it or say why in a %q comment above the package clause", lines, maxFileLines, longMarker+"reason")
	}
	for _, decl := range file.ast.Decls {
		if fn, ok := decl.(*ast.FuncDecl); ok {
			t.checkInit(file, fn)
		}
	}
	t.checkHeaders(file)
	if file.isTest {
		t.checkSleeps(file)
	}
	ast.Inspect(file.ast, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.StructType:
			t.checkFields(file, n)
		case *ast.SelectorExpr:
			t.checkSelector(file, n)
		}
		return true
	})
}

// checkInit reports an init function whose doc comment lacks initMarker.
func (t *checker) checkInit(file sourceFile, fn *ast.FuncDecl) {
	if fn.Name.Name == "init" && fn.Recv == nil && !hasReason(fn.Doc, initMarker) {
		t.report(file.name, t.line(fn.Pos()), "init", "an import must not do anything: let the caller call, or say why in a %q comment", initMarker+"reason")
	}
}

// checkFields reports struct fields that store a context.Context, except in tests.
func (t *checker) checkFields(file sourceFile, s *ast.StructType) {
	if file.isTest {
		return
	}
	for _, field := range s.Fields.List {
		embedded := len(field.Names) == 0 // a struct that embeds a context is itself a context
		if isSelector(field.Type, "context", "Context") && !embedded {
			t.report(file.name, t.line(field.Pos()), "context", "a context is an argument, never stored")
		}
	}
}

// checkSelector reports time.Sleep in library code, t.Skip in tests, and Unix's socket errors outside tests.
func (t *checker) checkSelector(file sourceFile, n *ast.SelectorExpr) {
	line := t.line(n.Pos())
	isLibraryCode := !file.isTest && !strings.HasPrefix(file.name, "cmd/")
	switch {
	case isLibraryCode && isSelector(n, "time", "Sleep"):
		t.report(file.name, line, "sleep", "time.Sleep cannot be cancelled: wait on a timer and the context")
	case !file.isTest && isSocketErrno(n) && path.Dir(file.name) != "internal/neterr":
		t.report(file.name, line, "errno", "syscall.%s does not match the errors of Windows: use internal/neterr", n.Sel.Name)
	case file.isTest && isSkip(n):
		t.report(file.name, line, "skip", "a test runs or fails; what a machine may lack is for internal/testing/testenv to judge")
	}
}

func isSocketErrno(n *ast.SelectorExpr) bool {
	name := n.Sel.Name
	return isSelector(n, "syscall", name) && (strings.HasPrefix(name, "ECONN") || strings.HasPrefix(name, "EADDR"))
}

func isSkip(n *ast.SelectorExpr) bool {
	return isSelector(n, "t", "Skip") || isSelector(n, "t", "Skipf") || isSelector(n, "t", "SkipNow")
}

// isSelector reports whether n is the expression pkg.name.
func isSelector(n ast.Expr, pkg, name string) bool {
	s, ok := n.(*ast.SelectorExpr)
	if !ok || s.Sel.Name != name {
		return false
	}
	x, ok := s.X.(*ast.Ident)
	return ok && x.Name == pkg
}

// hasLongMarker reports whether a comment above the package clause gives a reason for the file's length.
func hasLongMarker(file *ast.File) bool {
	for _, group := range file.Comments {
		if group.Pos() < file.Package && hasReason(group, longMarker) {
			return true
		}
	}
	return false
}

// hasReason reports whether group has a comment that consists of marker followed by some text.
func hasReason(group *ast.CommentGroup, marker string) bool {
	return group != nil && slices.ContainsFunc(group.List, func(c *ast.Comment) bool {
		return len(c.Text) > len(marker) && strings.HasPrefix(c.Text, marker)
	})
}
