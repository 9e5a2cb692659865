//go:build unix

package main

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// programDir is the package of the qiao program, which system tests run.
const programDir = "cmd/qiao"

// dependencies lists the packages and files that a package and its tests depend on. make changed uses it to find the
// tests that a diff can affect. Paths are relative to the root of the tree.
type dependencies struct {
	imports, testImports []string // directories of imported packages
	embeds               []string // patterns of embedded files
	references           []reference
	hasTests             bool
	// runsServer is true if the tests run the qiao program, but not its demo. A change to the samples that are linked
	// into the program does not affect such tests.
	runsServer bool
	// usesTree is true if the package reads or builds parts of the tree by computed paths, so that its inputs cannot be
	// found in its source.
	usesTree bool
}

// reference is a path that appears as a string in a test or a command. It may be a file that the code reads, or a
// package that the code builds.
type reference struct {
	path  string   // may have wildcards, or be only a prefix
	tests []string // the test functions in the file that mentions path
}

// readDependencies returns the dependencies of every package in every module, keyed by directory. It parses the source
// instead of running go list, because go list would download the libraries of every module and does not know which
// files a test opens.
func readDependencies() (map[string]*dependencies, error) {
	var names []string
	err := walkTree(func(name string) {
		if path.Ext(name) == ".go" {
			names = append(names, name)
		}
	})
	if err != nil {
		return nil, err
	}
	packages := map[string]*dependencies{}
	for _, name := range names {
		dir := path.Dir(name)
		compiled, err := build.Default.MatchFile(dir, path.Base(name))
		if err != nil {
			return nil, err
		}
		if !compiled {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		if packages[dir] == nil {
			packages[dir] = &dependencies{}
		}
		packages[dir].add(name, file)
	}
	return packages, nil
}

// add records the imports, embedded files and path references of one source file.
func (d *dependencies) add(name string, file *ast.File) {
	dir := path.Dir(name)
	imports := &d.imports
	if isTest(name) {
		d.hasTests = true
		imports = &d.testImports
	}
	for _, spec := range file.Imports {
		imported, _ := stringOf(spec.Path)
		if below, found := strings.CutPrefix(imported+"/", rootModule+"/"); found {
			*imports = append(*imports, path.Clean(below))
		}
	}
	for _, group := range file.Comments {
		for _, comment := range group.List {
			if patterns, found := strings.CutPrefix(comment.Text, "//go:embed "); found {
				for _, pattern := range strings.Fields(patterns) {
					d.embeds = append(d.embeds, path.Join(dir, strings.TrimPrefix(strings.Trim(pattern, "\"`"), "all:")))
				}
			}
		}
	}
	if isTest(name) || file.Name.Name == "main" { // strings in library code never refer to files of the tree
		d.addReferences(dir, file)
	}
}

// addReferences records the strings in file that look like paths. It also detects the uses of package testenv which
// show that a test runs the qiao program or reads the tree.
func (d *dependencies) addReferences(dir string, file *ast.File) {
	tests := testsOf(file)
	refer := func(text string) {
		for _, name := range resolve(dir, text) {
			if name == "." {
				d.usesTree = true
			} else {
				d.references = append(d.references, reference{name, tests})
			}
		}
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BasicLit:
			text, _ := stringOf(n)
			refer(text)
		case *ast.CallExpr:
			if text := joinedPath(n); text != "" {
				refer(text)
				return false
			}
		case *ast.SelectorExpr:
			switch name := qualifiedName(n); {
			case name == "testenv.UsesTree":
				d.usesTree = true
			case name == "testenv.DemoProgram", name == "testenv.DemoVariable":
				refer(programDir)
			case name == "testenv.UsesServer", strings.HasPrefix(name, "testenv.Qiao"):
				d.runsServer = true
			}
		}
		return true
	})
}

// fromRoot matches strings that look like paths relative to the root of the tree, such as "docs/*.md".
var fromRoot = regexp.MustCompile(`^(\.?/)?\w+/[\w./*-]*$`)

// resolve returns the paths that a string literal in the package dir may refer to. It errs on the side of too many
// paths, because a false match only makes more tests run.
func resolve(dir, text string) (names []string) {
	text = strings.TrimSuffix(text, "/...")
	if text == ".." || strings.HasPrefix(text, "../") || strings.HasPrefix(text, "./") && text != "./" {
		names = append(names, path.Join(dir, text))
	}
	if fromRoot.MatchString(text) {
		names = append(names, path.Join(".", text))
	}
	return names
}

// joinedPath returns the path formed by the leading constant arguments of a Join call. For filepath.Join("..", "undo",
// name) it returns "../undo". It returns "" for a call of any other function.
func joinedPath(call *ast.CallExpr) string {
	if !slices.Contains([]string{"filepath.Join", "path.Join"}, qualifiedName(call.Fun)) {
		return ""
	}
	var parts []string
	for _, argument := range call.Args {
		part, constant := stringOf(argument)
		if !constant {
			break
		}
		parts = append(parts, part)
	}
	return path.Join(parts...)
}

func testsOf(file *ast.File) (names []string) {
	for _, decl := range file.Decls {
		if fn, ok := decl.(*ast.FuncDecl); ok && fn.Recv == nil && strings.HasPrefix(fn.Name.Name, "Test") && fn.Name.Name != "TestMain" {
			names = append(names, fn.Name.Name)
		}
	}
	return names
}

func qualifiedName(e ast.Expr) string {
	if selector, ok := e.(*ast.SelectorExpr); ok {
		if pkg, ok := selector.X.(*ast.Ident); ok {
			return pkg.Name + "." + selector.Sel.Name
		}
	}
	return ""
}

func stringOf(e ast.Expr) (text string, constant bool) {
	literal, ok := e.(*ast.BasicLit)
	if !ok || literal.Kind != token.STRING {
		return "", false
	}
	text, err := strconv.Unquote(literal.Value)
	return text, err == nil
}

func isTest(name string) bool { return strings.HasSuffix(name, "_test.go") }

// matches reports whether a pattern matches a file or a directory above it.
func matches(pattern, file string) bool {
	for name := file; name != "."; name = path.Dir(name) {
		if matched, _ := path.Match(pattern, name); matched { // a malformed pattern matches nothing
			return true
		}
	}
	return false
}
