package tidy

import (
	"fmt"
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/supported"
)

// The comment of a supported package must state the package's purpose and link the names to start with, and the package
// must have an example. An alias hides its type's fields and methods from go doc, so the alias's comment must describe
// them.
func TestSupportedPackagesHaveOverviews(t *testing.T) {
	dirs, err := supported.Packages(root)
	require.NoError(t, err)
	for _, dir := range dirs {
		for _, fault := range overviewFaults(t, os.DirFS(root), dir) {
			t.Errorf("%s: %s", dir, fault)
		}
	}
}

func TestFaultsOfOverviewsAreFound(t *testing.T) {
	prose := "// Package a " + strings.Repeat("word ", minOverviewWords)
	tree := fstest.MapFS{
		"code/a.go":       {Data: []byte(prose + "[Open]:\n//\n//\tOpen()\npackage a\nfunc Open()\n// A has\n// a field.\ntype A = b.A")},
		"named/a.go":      {Data: []byte(prose + "[Open] has an example.\npackage a\nfunc Open()")},
		"named/a_test.go": {Data: []byte("package a_test\nfunc ExampleOpen() {}")},
		"bare/a.go":       {Data: []byte("// It has [Gone], and an example.\npackage a\n// A is short.\ntype A = b.A\ntype private = b.A")},
	}
	require.Empty(t, overviewFaults(t, tree, "code"))
	require.Empty(t, overviewFaults(t, tree, "named"))
	require.Equal(t, []string{
		`the overview does not begin with "Package a"`,
		"the overview has 6 words of prose: say what the package is for, and how it fits in",
		"the overview links none of the package's names, as in [Open]",
		"the overview has no code, and points to no Example of the package",
		"the overview links [Gone], which does not exist",
		"the alias A has a one-line comment: describe the fields or methods that users need",
	}, overviewFaults(t, tree, "bare"))
}

const minOverviewWords = 40

// unresolvedLink matches a link to one of the package's own names that go/doc has left as plain text.
var unresolvedLink = regexp.MustCompile(`\[[A-Z]\w*(\.\w+)?\]`)

func overviewFaults(t *testing.T, tree fs.FS, dir string) (faults []string) {
	p, hasExample := readPackageDoc(t, tree, dir)
	var prose string
	var hasLink, hasCode bool
	addText := func(parts []comment.Text) {
		for _, part := range parts {
			switch part := part.(type) {
			case comment.Plain:
				prose += string(part) + " "
			case *comment.DocLink:
				hasLink = hasLink || part.ImportPath == ""
			}
		}
	}
	for _, block := range p.Parser().Parse(p.Doc).Content {
		switch block := block.(type) {
		case *comment.Paragraph:
			addText(block.Text)
		case *comment.List:
			for _, item := range block.Items {
				for _, paragraph := range item.Content {
					addText(paragraph.(*comment.Paragraph).Text)
				}
			}
		case *comment.Code:
			hasCode = true
		}
	}

	if !strings.HasPrefix(p.Doc, "Package "+p.Name+" ") {
		faults = append(faults, fmt.Sprintf("the overview does not begin with %q", "Package "+p.Name))
	}
	if words := len(strings.Fields(prose)); words < minOverviewWords {
		faults = append(faults, fmt.Sprintf("the overview has %d words of prose: say what the package is for, and how it fits in", words))
	}
	if !hasLink {
		faults = append(faults, "the overview links none of the package's names, as in [Open]")
	}
	if !hasCode && (!hasExample || !strings.Contains(prose, "example")) {
		faults = append(faults, "the overview has no code, and points to no Example of the package")
	}
	for _, link := range unresolvedLink.FindAllString(prose, -1) {
		faults = append(faults, "the overview links "+link+", which does not exist")
	}
	for _, typ := range p.Types {
		if typ.Decl.Specs[0].(*ast.TypeSpec).Assign.IsValid() && strings.Count(typ.Doc, "\n") < 2 {
			faults = append(faults, "the alias "+typ.Name+" has a one-line comment: describe the fields or methods that users need")
		}
	}
	return faults
}

// readPackageDoc returns a package's documentation, and reports whether its tests have an Example function.
func readPackageDoc(t *testing.T, tree fs.FS, dir string) (p *doc.Package, hasExample bool) {
	names, err := fs.Glob(tree, path.Join(dir, "*.go"))
	require.NoError(t, err)
	fset := token.NewFileSet()
	var files []*ast.File
	for _, name := range names {
		text, err := fs.ReadFile(tree, name)
		require.NoError(t, err)
		if strings.HasSuffix(name, "_test.go") {
			hasExample = hasExample || strings.Contains(string(text), "\nfunc Example")
			continue
		}
		file, err := parser.ParseFile(fset, name, text, parser.ParseComments)
		require.NoError(t, err)
		files = append(files, file)
	}
	p, err = doc.NewFromFiles(fset, files, path.Join(module, dir))
	require.NoError(t, err)
	return p, hasExample
}
