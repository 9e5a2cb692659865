package tidy

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/supported"
)

const (
	errorsPage    = "docs/errors.md"
	importPrefix  = "github.com/qiao-tx/qiao/"
	hazardsDir    = "protocol/ext"
	starterErrors = "java/src/main/java/io/github/qiaotx/spring/*Exception.java"

	hazardsSection = "Hazards"
	// symptomsSection has the entries that belong to neither an error nor a hazard.
	symptomsSection = "Warnings and symptoms"
)

func TestEveryErrorAndHazardHasAnEntry(t *testing.T) {
	dirs, err := supported.Packages(root)
	require.NoError(t, err)
	for _, fault := range entryFaults(t, os.DirFS(root), dirs) {
		t.Errorf("%s: %s", errorsPage, fault)
	}
}

func TestFaultsOfEntriesAreFound(t *testing.T) {
	const complete = "\n**Cause.** A.\n\n**Remedy.** B.\n"
	tree := fstest.MapFS{
		"a/a.go": {Data: []byte(`package a
			import other "` + importPrefix + `b"
			var ErrListed, ErrAlias, ErrNew, errPrivate error
			var Oddly = errors.New("named")
			type Own struct{}
			func (*Own) Error() string
			type Embeds struct{ error }
			type Aliased = other.Inner
			type Plain = other.Plain`)},
		"a/a_test.go":          {Data: []byte("package a\nvar ErrOfTest error")},
		"b/b.go":               {Data: []byte("package b\ntype Inner struct{}\ntype Plain int\nfunc (Inner) Error() string")},
		hazardsDir + "/ext.go": {Data: []byte("package ext\nconst (\nA HazardKind = \"listed\"\nB HazardKind = \"new\"\nC = \"text\"\n)")},

		strings.Replace(starterErrors, "*", "New", 1): {},
		errorsPage: {Data: []byte("## Errors\n### a.ErrListed\nAlso covers `a.ErrAlias` and\n`a.ErrOld`.\n\n**Cause.** See `a.ErrGone` and `io.ErrEOF`.\n" +
			"### a.ErrAlias\n**Remedy.** B.\n## Hazards\n### listed" + complete + "### gone" + complete + "## Warnings and symptoms\n### slow" + complete)},
	}
	require.ElementsMatch(t, []string{
		"a.ErrNew has no entry", "a.Oddly has no entry", "a.Own has no entry", "a.Embeds has no entry", "a.Aliased has no entry",
		"NewException has no entry", "hazard new has no entry", "a.ErrAlias has two entries",
		"a.ErrListed lacks **Remedy.**", "a.ErrAlias lacks **Cause.**",
		"a.ErrOld does not exist", "a.ErrGone does not exist", "hazard gone does not exist",
	}, entryFaults(t, tree, []string{"a"}))
}

var (
	// otherNames matches the paragraph that lists the aliases and types that share an entry.
	otherNames = regexp.MustCompile(`(?ms)^Also covers .*?\n\n`)
	errorName  = regexp.MustCompile("`(\\w+)\\.Err[A-Z]\\w*`")
)

// entryFaults compares the error reference with the errors of the packages in dirs, the starter's exceptions and the hazards.
func entryFaults(t *testing.T, tree fs.FS, dirs []string) (faults []string) {
	names, packages := documentedNames(t, tree, dirs)
	page, err := fs.ReadFile(tree, errorsPage)
	require.NoError(t, err)
	text := codeBlock.ReplaceAllString(string(page), "")

	covered := coveredNames(text)
	mentioned := []string{}
	for _, match := range errorName.FindAllStringSubmatch(text, -1) {
		if slices.Contains(packages, match[1]) {
			mentioned = append(mentioned, strings.Trim(match[0], "`"))
		}
	}
	for _, name := range names {
		if i := slices.Index(covered, name); i < 0 {
			faults = append(faults, name+" has no entry")
		} else if slices.Contains(covered[i+1:], name) {
			faults = append(faults, name+" has two entries")
		}
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(covered, mentioned)))) {
		if !slices.Contains(names, name) {
			faults = append(faults, name+" does not exist")
		}
	}
	for _, e := range entriesOf(text) {
		for _, part := range []string{"**Cause.**", "**Remedy.**"} {
			if !strings.Contains(e.body, part+" ") {
				faults = append(faults, e.title+" lacks "+part)
			}
		}
	}
	return faults
}

type errorEntry struct{ section, title, body string }

func entriesOf(page string) (entries []errorEntry) {
	for _, section := range strings.Split("\n"+page, "\n## ")[1:] {
		sectionTitle, _, _ := strings.Cut(section, "\n")
		for _, entry := range strings.Split(section, "\n### ")[1:] {
			title, body, _ := strings.Cut(entry, "\n")
			entries = append(entries, errorEntry{sectionTitle, title, body})
		}
	}
	return entries
}

// coveredNames returns the errors and hazards that the page has an entry for.
func coveredNames(page string) (names []string) {
	for _, e := range entriesOf(page) {
		switch e.section {
		case symptomsSection:
		case hazardsSection:
			names = append(names, "hazard "+e.title)
		default:
			names = append(names, e.title)
			for _, span := range codeSpan.FindAllString(otherNames.FindString(e.body), -1) {
				names = append(names, strings.Trim(span, "`*"))
			}
		}
	}
	return names
}

// documentedNames returns the names that need an entry, such as "tm.ErrTimedOut" and "hazard lost-xid", and the names of
// the packages in dirs.
func documentedNames(t *testing.T, tree fs.FS, dirs []string) (names, packages []string) {
	source := parsedTree{t, tree, map[string][]*ast.File{}}
	for _, dir := range dirs {
		for _, file := range source.files(dir) {
			packages = append(packages, file.Name.Name)
			for _, name := range source.exportedErrors(dir, file) {
				names = append(names, file.Name.Name+"."+name)
			}
		}
	}
	for _, file := range source.files(hazardsDir) {
		for _, spec := range specsOf[*ast.ValueSpec](file) {
			if isIdent(spec.Type, "HazardKind") {
				kind, err := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)
				require.NoError(t, err)
				names = append(names, "hazard "+kind)
			}
		}
	}
	exceptions, err := fs.Glob(tree, starterErrors)
	require.NoError(t, err)
	for _, file := range exceptions {
		names = append(names, strings.TrimSuffix(path.Base(file), ".java"))
	}
	return names, packages
}

// parsedTree parses packages on demand. It does not compile them, so it needs none of their dependencies.
type parsedTree struct {
	t     *testing.T
	tree  fs.FS
	cache map[string][]*ast.File
}

func (p parsedTree) files(dir string) []*ast.File {
	if files, ok := p.cache[dir]; ok {
		return files
	}
	names, err := fs.Glob(p.tree, path.Join(dir, "*.go"))
	require.NoError(p.t, err)
	require.NotEmpty(p.t, names, dir)
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		text, err := fs.ReadFile(p.tree, name)
		require.NoError(p.t, err)
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		require.NoError(p.t, err)
		p.cache[dir] = append(p.cache[dir], file)
	}
	return p.cache[dir]
}

var sentinelName = regexp.MustCompile(`^Err[A-Z]`)

func (p parsedTree) exportedErrors(dir string, file *ast.File) (names []string) {
	for _, spec := range specsOf[*ast.ValueSpec](file) {
		for i, name := range spec.Names {
			if sentinelName.MatchString(name.Name) || name.IsExported() && i < len(spec.Values) && makesError(spec.Values[i]) {
				names = append(names, name.Name)
			}
		}
	}
	for _, spec := range specsOf[*ast.TypeSpec](file) {
		if spec.Name.IsExported() && p.isErrorType(dir, spec.Name.Name) {
			names = append(names, spec.Name.Name)
		}
	}
	return names
}

func makesError(value ast.Expr) bool {
	call, ok := value.(*ast.CallExpr)
	return ok && (isSelector(call.Fun, "errors", "New") || isSelector(call.Fun, "fmt", "Errorf"))
}

// isErrorType reports whether a type has a method Error, embeds an error, or is an alias of an error type.
func (p parsedTree) isErrorType(dir, name string) bool {
	for _, file := range p.files(dir) {
		if slices.ContainsFunc(file.Decls, func(decl ast.Decl) bool { return isErrorMethod(decl, name) }) {
			return true
		}
		for _, spec := range specsOf[*ast.TypeSpec](file) {
			if spec.Name.Name == name && p.definesError(dir, file, spec) {
				return true
			}
		}
	}
	return false
}

func (p parsedTree) definesError(dir string, file *ast.File, spec *ast.TypeSpec) bool {
	switch target := spec.Type.(type) {
	case *ast.StructType:
		return slices.ContainsFunc(target.Fields.List, func(f *ast.Field) bool { return f.Names == nil && isIdent(f.Type, "error") })
	case *ast.Ident:
		return spec.Assign.IsValid() && p.isErrorType(dir, target.Name)
	case *ast.SelectorExpr:
		for _, imported := range file.Imports {
			other, ours := strings.CutPrefix(importPath(imported), importPrefix)
			name := path.Base(other)
			if imported.Name != nil {
				name = imported.Name.Name
			}
			if ours && spec.Assign.IsValid() && isIdent(target.X, name) {
				return p.isErrorType(other, target.Sel.Name)
			}
		}
	}
	return false
}

func isErrorMethod(decl ast.Decl, typeName string) bool {
	method, ok := decl.(*ast.FuncDecl)
	if !ok || method.Recv == nil || method.Name.Name != "Error" {
		return false
	}
	receiver := method.Recv.List[0].Type
	if pointer, ok := receiver.(*ast.StarExpr); ok {
		receiver = pointer.X
	}
	return isIdent(receiver, typeName)
}

func isIdent(e ast.Expr, name string) bool {
	ident, ok := e.(*ast.Ident)
	return ok && ident.Name == name
}

// specsOf returns a file's top-level declarations of one kind.
func specsOf[S ast.Spec](file *ast.File) (specs []S) {
	for _, decl := range file.Decls {
		if group, ok := decl.(*ast.GenDecl); ok {
			for _, spec := range group.Specs {
				if s, ok := spec.(S); ok {
					specs = append(specs, s)
				}
			}
		}
	}
	return specs
}

// Error messages, help texts, alerts and the Helm chart refer users to the manual. Each page and anchor that they name
// must exist.
func TestPointersToTheManualResolve(t *testing.T) {
	for _, pointer := range brokenPointers(t, os.DirFS(root)) {
		t.Errorf("%s does not exist", pointer)
	}
}

func TestBrokenPointersAreFound(t *testing.T) {
	tree := fstest.MapFS{
		"docs/a.md":     {Data: []byte("### tm.ErrX\n```\n# code\n```\ndocs/gone.md")},
		"a.go":          {Data: []byte("\"(see docs/a.md#tmerrx)\"\n// docs/a.md. docs/a.md#code")},
		"alerts.yml":    {Data: []byte("see docs/gone.md")},
		"a_test.go":     {Data: []byte("docs/gone.md")},
		"testdata/a.go": {Data: []byte("docs/gone.md")},
	}
	require.Equal(t, []string{"a.go:2: docs/a.md#code", "alerts.yml:1: docs/gone.md"}, brokenPointers(t, tree))
}

var manualPointer = regexp.MustCompile(`\b(docs/[\w/-]+\.md)(?:#([\pL\pN_-]+))?`)

// brokenPointers returns the mentions of a missing page or anchor outside of Markdown files. It skips tests, whose
// fixtures invent pages.
func brokenPointers(t *testing.T, tree fs.FS) (broken []string) {
	require.NoError(t, fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && isExemptDir(name):
			return fs.SkipDir
		case !entry.Type().IsRegular(), path.Ext(name) == ".md", strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		if err != nil || !bytes.Contains(text, []byte("docs/")) || bytes.IndexByte(text, 0) >= 0 {
			return err
		}
		for i, line := range strings.Split(string(text), "\n") {
			for _, pointer := range manualPointer.FindAllStringSubmatch(line, -1) {
				page, err := fs.ReadFile(tree, pointer[1])
				if anchor := pointer[2]; err != nil || anchor != "" && !hasAnchor(codeBlock.ReplaceAllString(string(page), ""), anchor) {
					broken = append(broken, fmt.Sprintf("%s:%d: %s", name, i+1, pointer[0]))
				}
			}
		}
		return nil
	}))
	return broken
}
