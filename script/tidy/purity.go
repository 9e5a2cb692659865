package tidy

import (
	"go/ast"
	"go/token"
	"slices"
)

// impureImports lists the packages that a pure package may not import, because they provide I/O, logging, randomness or
// concurrency.
var impureImports = []string{
	"crypto/rand", "io/ioutil", "log", "log/slog", "math/rand", "math/rand/v2", "net", "net/http", "os", "os/exec",
	"os/signal", "runtime", "sync", "sync/atomic", "syscall", "testing/synctest",
}

// impureCalls lists functions, by package name, that read a clock, wait or print.
var impureCalls = map[string][]string{
	"time": {"Now", "Sleep", "After", "AfterFunc", "Tick", "NewTimer", "NewTicker", "Since", "Until"},
	"fmt":  {"Print", "Printf", "Println", "Scan", "Scanf", "Scanln"},
}

// checkPurity reports the imports, calls, goroutines and channels that a pure package may not use. See Package.Pure.
func (t *checker) checkPurity(file sourceFile) {
	for _, spec := range file.ast.Imports {
		if name := importPath(spec); slices.Contains(impureImports, name) {
			t.report(file.name, t.line(spec.Pos()), "purity", "a pure package may not import %s", name)
		}
	}
	reportImpure := func(n ast.Node, feature string) {
		t.report(file.name, t.line(n.Pos()), "purity", "a pure package has no %s", feature)
	}
	ast.Inspect(file.ast, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			reportImpure(n, "goroutine")
		case *ast.ChanType:
			reportImpure(n, "channel")
		case *ast.SelectorExpr:
			if pkg, ok := n.X.(*ast.Ident); ok && slices.Contains(impureCalls[pkg.Name], n.Sel.Name) {
				reportImpure(n, pkg.Name+"."+n.Sel.Name)
			}
		case *ast.UnaryExpr:
			if n.Op == token.ARROW {
				reportImpure(n, "channel")
			}
		}
		return true
	})
}
