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

// programDir is the package of the program that system tests run.
const programDir = "cmd/qiao"

// dependencies is what a package and its tests depend on. Paths are relative to the root of the tree.
type dependencies struct {
	imports, testImports []string // directories
	embeds               []string // patterns
	references           []reference
	hasTests             bool
	// runsServer means that it runs the program, but not its demo, so the samples in the program do not matter.
	runsServer bool
	// usesTree means that it reads or builds parts of the tree whose names it computes.
	usesTree bool
}

// reference is a path that a test names: of a file that it may read, or a package that it may build.
type reference struct {
	path  string   // may have wildcards, or be only the beginning of a name
	tests []string // the tests in the file that names it
}

// readDependencies returns the packages of all modules by directory. It parses the source, because go list would download
// the libraries of every module, and does not know which files a test opens.
func readDependencies() (map[string]*dependencies, error) {
	var names []string
	err := ourFiles(func(name string) {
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

func (d *dependencies) add(name string, file *ast.File) {
	dir := path.Dir(name)
	imports := &d.imports
	if isTest(name) {
		d.hasTests = true
		imports = &d.testImports
	}
	for _, spec := range file.Imports {
		imported, _ := stringOf(spec.Path)
		if below, found := strings.CutPrefix(imported+"/", ours+"/"); found {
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
	if isTest(name) || file.Name.Name == "main" { // the strings of libraries name no files of the tree
		d.addReferences(dir, file)
	}
}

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

var fromRoot = regexp.MustCompile(`^(\.?/)?\w+/[\w./*-]*$`)

// resolve returns the paths that a string in a directory's source may name. Too many only cost time.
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

// joinedPath returns the constant beginning of a call such as filepath.Join("..", "undo", name), or "".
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
		if matched, _ := path.Match(pattern, name); matched { // a malformed pattern names no file
			return true
		}
	}
	return false
}
