package console_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The console shows the texts in the fields shownFields of the types shownTypes, and the arguments of the functions
// shownCalls.
var (
	shownTypes  = []string{"Hazard", "finding", "Warning"}
	shownFields = []string{"Cause", "cause", "Found", "Remedy", "remedy"}
	shownCalls  = []string{"mismatchf", "orphanMismatch", "lateWrite", "hazard", "warn", "undecided", "StartWrite"}
	// reporting matches the source of the packages in which these names refer to hazards and warnings.
	reporting = regexp.MustCompile(`ext\.Hazard|HazardKind|operator\.Warning\{|StartWrite\(`)
)

// Each hazard and warning needs a translation. Otherwise it would appear in English on the Chinese pages.
func TestEachHazardAndWarningIsTranslated(t *testing.T) {
	parts := translatedParts(t)
	slices.SortFunc(parts, func(a, b string) int { return len(b) - len(a) })
	verb := regexp.MustCompile(`%[.\d]*[a-z]|%%`)
	word := regexp.MustCompile(`\b[a-z]{2,}\b`)
	texts := shownTexts(t)
	require.Contains(t, texts, " was still running when the function or handler returned")
	for _, text := range texts {
		if !strings.Contains(text, " ") || strings.HasPrefix(text, "`qiao ") { // a name, or a command
			continue
		}
		for _, piece := range verb.Split(text, -1) {
			piece = strings.Trim(piece, punctuation)
			if slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(part, piece) }) {
				continue
			}
			for _, part := range parts {
				piece = strings.ReplaceAll(piece, part, "|")
			}
			assert.Empty(t, word.FindAllString(piece, -1), "add %q to web/words/causes.js", text)
		}
	}
}

// shownTexts returns the string literals of the product that become part of a hazard or a warning.
func shownTexts(t *testing.T) (all []string) {
	packages := map[string][]*ast.File{}
	reports := map[string]bool{}
	for _, dir := range productDirs {
		require.NoError(t, filepath.WalkDir(filepath.Join("../..", dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !isProductCode(path) {
				return err
			}
			source, err := os.ReadFile(path)
			require.NoError(t, err)
			file, err := parser.ParseFile(token.NewFileSet(), path, source, parser.SkipObjectResolution)
			dir := filepath.Dir(path)
			packages[dir] = append(packages[dir], file)
			reports[dir] = reports[dir] || reporting.Match(source)
			return err
		}))
	}
	for dir, files := range packages {
		if !reports[dir] {
			continue
		}
		f := literalCollector{seen: map[ast.Node]bool{}}
		for _, file := range files {
			f.decls = append(f.decls, file.Decls...)
		}
		for _, decl := range f.decls {
			for n := range ast.Preorder(decl) {
				f.follow(decl, shownValues(n)...)
			}
		}
		all = append(all, f.texts...)
	}
	return all
}

// shownValues returns the expressions in n whose values the console shows.
func shownValues(n ast.Node) (values []ast.Expr) {
	switch n := n.(type) {
	case *ast.CallExpr:
		if slices.Contains(shownCalls, nameOf(n.Fun)) {
			return n.Args
		}
	case *ast.AssignStmt:
		if nameOf(n.Lhs[0]) == "Cause" {
			return n.Rhs
		}
	case *ast.CompositeLit:
		for _, element := range n.Elts {
			if field, keyed := element.(*ast.KeyValueExpr); !keyed {
				values = append(values, element)
			} else if slices.Contains(shownFields, nameOf(field.Key)) {
				values = append(values, field.Value)
			}
		}
		if slices.Contains(shownTypes, nameOf(n.Type)) {
			return values
		}
	}
	return nil
}

// nameOf returns the unqualified name of a variable, field or type, or that of a slice's elements.
func nameOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	case *ast.ArrayType:
		return nameOf(e.Elt)
	}
	return ""
}

// literalCollector collects the string literals from which expressions are built. It follows local variables,
// constants, errors and functions within one package, by their names.
type literalCollector struct {
	decls []ast.Decl
	seen  map[ast.Node]bool
	texts []string
}

func (f *literalCollector) follow(scope ast.Decl, values ...ast.Expr) {
	for _, value := range values {
		ast.Inspect(value, func(n ast.Node) bool {
			if f.seen[n] {
				return false
			}
			f.seen[n] = true
			switch n := n.(type) {
			case *ast.BasicLit:
				text, _ := strconv.Unquote(n.Value)
				f.texts = append(f.texts, text)
			case *ast.SelectorExpr:
				f.follow(scope, n.X)
				return false
			case *ast.Ident:
				f.followDefinitions(scope, n.Name)
			}
			return true
		})
	}
}

// followDefinitions follows the values that are assigned to name, in scope or at package level.
func (f *literalCollector) followDefinitions(scope ast.Decl, name string) {
	for n := range ast.Preorder(scope) {
		switch n := n.(type) {
		case *ast.AssignStmt:
			if slices.ContainsFunc(n.Lhs, func(e ast.Expr) bool { id, ok := e.(*ast.Ident); return ok && id.Name == name }) {
				f.follow(scope, n.Rhs...)
			}
		case *ast.ValueSpec:
			if n.Names[0].Name == name {
				f.follow(scope, n.Values...)
			}
		}
	}
	for _, decl := range f.decls {
		switch decl := decl.(type) {
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				if v, ok := spec.(*ast.ValueSpec); ok && v.Names[0].Name == name && (decl.Tok == token.CONST || isError(name)) {
					f.follow(decl, v.Values...)
				}
			}
		case *ast.FuncDecl:
			if decl.Recv == nil && decl.Name.Name == name && returnsText(decl) {
				f.results(decl)
			}
		}
	}
}

func isError(name string) bool { return strings.HasPrefix(strings.ToLower(name), "err") }

func returnsText(function *ast.FuncDecl) bool {
	results := function.Type.Results
	return results != nil && nameOf(results.List[0].Type) == "string"
}

func (f *literalCollector) results(function *ast.FuncDecl) {
	for n := range ast.Preorder(function) {
		if r, ok := n.(*ast.ReturnStmt); ok {
			f.follow(function, r.Results...)
		}
	}
}
