package actiongen

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
)

// generatorImports maps the name of each package that the generator itself may use in its output to the import path.
var generatorImports = map[string]string{
	"context":      "context",
	"sql":          "database/sql",
	"time":         "time",
	"rm":           "github.com/qiao-tx/qiao/rm",
	"tcc":          "github.com/qiao-tx/qiao/rm/tcc",
	"fence":        "github.com/qiao-tx/qiao/rm/tcc/fence",
	"compensation": "github.com/qiao-tx/qiao/rm/compensation",
}

// recordImports records the packages that a type expression refers to, so that writeImports imports them.
func (w *writer) recordImports(typ string) {
	expr, err := parser.ParseExpr(strings.TrimPrefix(typ, "..."))
	if err != nil {
		return // not expected: the type comes from a file that parsed
	}
	ast.Inspect(expr, func(n ast.Node) bool {
		if sel, ok := n.(*ast.SelectorExpr); ok {
			if pkg, ok := sel.X.(*ast.Ident); ok {
				w.usedPackages[pkg.Name] = true
			}
		}
		return true
	})
}

// writeImports writes the import declaration for all packages in w.usedPackages. It takes each path from the source
// file's imports, or else from w.ownImports. Missing and conflicting imports are added to w.problems.
func (w *writer) writeImports(out *bytes.Buffer) {
	var std, others []string
	for _, name := range slices.Sorted(maps.Keys(w.usedPackages)) {
		importPath, spec := w.importOf(name)
		switch {
		case importPath == "" && w.ownImports[name] == "":
			w.problems.add(w.position(w.file.Name), "a type is of package %s, which no import is called; import it by that name", name)
			continue
		case importPath == "":
			importPath = w.ownImports[name]
		case w.ownImports[name] != "" && importPath != w.ownImports[name]:
			w.problems.add(w.position(spec), "the import %q is called %s here, as a package of the generated code is; give it another name", importPath, name)
			continue
		}
		line := strconv.Quote(importPath)
		if guessPackageName(importPath) != name {
			line = name + " " + line
		}
		// Only import paths outside of the standard library contain a dot.
		if strings.Contains(importPath, ".") {
			others = append(others, line)
		} else {
			std = append(std, line)
		}
	}
	// A line may begin with an import name, so compare from the opening quote on.
	byPath := func(a, b string) int {
		return strings.Compare(a[strings.IndexByte(a, '"'):], b[strings.IndexByte(b, '"'):])
	}
	slices.SortStableFunc(std, byPath)
	slices.SortStableFunc(others, byPath)
	fmt.Fprintf(out, "import (\n\t%s\n\n\t%s\n)\n", strings.Join(std, "\n\t"), strings.Join(others, "\n\t"))
}

// importOf returns the path and the spec of the package that the source file imports under name, or "" and nil if there
// is none.
func (w *writer) importOf(name string) (importPath string, spec *ast.ImportSpec) {
	for _, spec := range w.file.Imports {
		importPath, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			continue
		}
		localName := guessPackageName(importPath)
		if spec.Name != nil {
			localName = spec.Name.Name
		}
		if localName == name {
			return importPath, spec
		}
	}
	return "", nil
}

// guessPackageName guesses a package's name from its import path. It returns the last element that is not a version, such as
// "pgx" for "github.com/jackc/pgx/v5".
func guessPackageName(importPath string) string {
	base := path.Base(importPath)
	if len(base) > 1 && base[0] == 'v' && strings.Trim(base[1:], "0123456789") == "" {
		base = path.Base(path.Dir(importPath))
	}
	return base
}
