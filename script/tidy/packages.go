package tidy

import (
	"go/ast"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
)

// setPackages indexes the table of packages by path, and reports duplicate rows. The
// table, in layers.go, lists each package with the packages that it may import, and
// says whether it is pure: free of goroutines, the clock, randomness and I/O.
func (t *checker) setPackages(rows []Package) {
	t.rows = make(map[string]Package, len(rows))
	for _, row := range rows {
		if _, duplicate := t.rows[row.Path]; duplicate {
			t.report(row.Path, 0, "layers", "the table has two rows for it")
		}
		t.rows[row.Path] = row
	}
}

// allowedImports returns the set of packages that row's package may import: the transitive closure of row.Imports, plus a
// few small helper packages that are available everywhere.
func (t *checker) allowedImports(row Package) map[string]bool {
	allowed := map[string]bool{
		"internal/backoff": true, "internal/clip": true, "internal/errdoc": true, "internal/neterr": !row.Pure,
		"internal/ownsql": !row.Pure, "internal/redact": true, "internal/sqlerr": true, "internal/sleep": !row.Pure,
	}
	var add func(names []string)
	add = func(names []string) {
		for _, name := range names {
			if !allowed[name] {
				allowed[name] = true
				add(t.rows[name].Imports)
			}
		}
	}
	add(row.Imports)
	return allowed
}

// checkPackages applies the rules that need the whole tree, and checks that the table of packages matches the tree.
func (t *checker) checkPackages() {
	headKeys := t.headKeys()
	for _, dir := range slices.Sorted(maps.Keys(t.packages)) {
		p := t.packages[dir]
		hasHandwrittenCode := slices.ContainsFunc(p.files, func(f sourceFile) bool { return !f.isTest && !ast.IsGenerated(f.ast) })
		if !hasHandwrittenCode {
			continue // the package has only generated code or tests
		}
		t.checkDoc(dir, p)
		row, ok := t.rows[dir]
		if !ok {
			t.report(dir, 0, "layers", "the package is not in the table: give it a row in script/tidy/layers.go")
			continue
		}
		allowed := t.allowedImports(row)
		for _, file := range p.files {
			if file.isTest {
				continue
			}
			t.checkImports(file, allowed)
			t.checkDialects(file)
			t.checkHeadKeys(file, headKeys)
			if row.Pure {
				t.checkPurity(file)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.rows)) {
		if t.packages[name] == nil {
			t.report(name, 0, "layers", "the table has a row for it, the tree has no such package")
		}
	}
}

func (t *checker) checkDoc(dir string, p *parsedPackage) {
	if strings.TrimSpace(p.doc) == "" {
		t.report(dir, 0, "doc", "the package has no comment: say what it is for")
	}
}

// checkImports reports the imports of this project's packages that are not in allowed.
func (t *checker) checkImports(file sourceFile, allowed map[string]bool) {
	for _, spec := range file.ast.Imports {
		imported, inModule := strings.CutPrefix(importPath(spec), t.module+"/")
		if importPath(spec) == t.module {
			imported, inModule = ".", true
		}
		if inModule && !allowed[imported] && !allowed["*"] {
			t.report(file.name, t.line(spec.Pos()), "imports", "%s may not import %s", path.Dir(file.name), imported)
		}
	}
}

func importPath(spec *ast.ImportSpec) string {
	name, _ := strconv.Unquote(spec.Path.Value) // the parser has validated the literal
	return name
}
