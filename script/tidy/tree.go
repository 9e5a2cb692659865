package tidy

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// Finding describes one violation of a rule.
type Finding struct {
	// File is the path relative to the root of the tree. Line is 0 if the finding applies to the whole file.
	File string
	Line int
	Rule string
	Text string
}

// String formats the finding like a compiler error: "file:line: rule: text".
func (f Finding) String() string {
	if f.Line == 0 {
		return fmt.Sprintf("%s: %s: %s", f.File, f.Rule, f.Text)
	}
	return fmt.Sprintf("%s:%d: %s: %s", f.File, f.Line, f.Rule, f.Text)
}

// sortKey returns a string that orders findings by file, line and rule.
func (f Finding) sortKey() string {
	return fmt.Sprintf("%s:%06d:%s", f.File, f.Line, f.Rule)
}

// Check applies all rules to the tree, and returns the violations sorted by file and line. module is the tree's module
// path, and rows is the table of packages. Check returns an error if a file cannot be read or parsed.
func Check(tree fs.FS, module string, rows []Package) ([]Finding, error) {
	t, err := readTree(tree, module)
	if err != nil {
		return nil, err
	}
	t.setPackages(rows)
	t.checkPackages()
	slices.SortFunc(t.findings, func(a, b Finding) int {
		return strings.Compare(a.sortKey(), b.sortKey())
	})
	return t.findings, nil
}

// readTree parses the tree, and applies the rules that look at one file.
func readTree(tree fs.FS, module string) (*checker, error) {
	t := &checker{module: module, fset: token.NewFileSet(), packages: map[string]*parsedPackage{}}
	return t, fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && isExemptDir(name):
			return fs.SkipDir
		case !entry.Type().IsRegular(): // a symlink may point outside the tree
			return nil
		}
		return t.readFile(tree, name)
	})
}

// isExemptDir reports whether dir is exempt from the checks. Such directories hold either files that we did not write, or
// test fixtures, which break the rules on purpose.
func isExemptDir(dir string) bool {
	switch path.Base(dir) {
	case ".git", ".cache", "bin", "testdata", "node_modules", "target":
		return true
	}
	return false
}

// parsedPackage holds a package's parsed files and its package comment, for the rules that apply to whole packages.
type parsedPackage struct {
	files []sourceFile
	doc   string
}

type sourceFile struct {
	name   string
	ast    *ast.File
	isTest bool
}

// checker holds the state of one Check: the parsed packages and the findings so far. The rules are its methods.
type checker struct {
	module   string
	rows     map[string]Package
	fset     *token.FileSet
	packages map[string]*parsedPackage
	findings []Finding
}

func (t *checker) report(file string, line int, rule, text string, args ...any) {
	t.findings = append(t.findings, Finding{file, line, rule, fmt.Sprintf(text, args...)})
}

func (t *checker) line(pos token.Pos) int { return t.fset.Position(pos).Line }

// readFile checks the text of one file. If it is a Go file, readFile also parses it, adds it to its package, and
// applies the style rules.
func (t *checker) readFile(tree fs.FS, name string) error {
	text, err := fs.ReadFile(tree, name)
	if err != nil {
		return err
	}
	t.checkText(name, text)
	if path.Base(name) == "go.mod" {
		return t.checkReplacements(name, text)
	}
	if path.Ext(name) != ".go" {
		return nil
	}
	file, err := parser.ParseFile(t.fset, name, text, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	source := sourceFile{name: name, ast: file, isTest: strings.HasSuffix(name, "_test.go")}
	dir := path.Dir(name)
	p := t.packages[dir]
	if p == nil {
		p = &parsedPackage{}
		t.packages[dir] = p
	}
	p.files = append(p.files, source)
	if !source.isTest && file.Doc != nil {
		p.doc += file.Doc.Text()
	}
	t.checkName(name)
	t.checkFile(source)
	return nil
}
