package ext

import (
	"cmp"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	root         = "../.."
	documentPath = "../EXTENSIONS.md"
)

var (
	rewrite = flag.Bool("rewrite", false, "write the generated parts of protocol/EXTENSIONS.md")
	// generatedSection matches a generated section of EXTENSIONS.md, and captures the name of its source file.
	generatedSection = regexp.MustCompile(`(?s)(<!-- generated from protocol/ext/(\S+) -->\n).*?<!-- end -->`)
	wireTypes        = map[string]string{"bool": "flag", "int": "number", "int64": "number", "uint64": "number", "time.Duration": "number", "protocol.GlobalStatus": "number", "Millis": "milliseconds", "Capabilities": "see text"}
	jsonTypes        = map[string]string{
		"bool": "boolean", "string": "string", "[]byte": "string", "int64": "number", "uint32": "number", "uint64": "number",
		"[]string": "array", "[]uint64": "array", "[][]uint64": "array", "[][2]uint64": "array", "[]TableRead": "array", "[]RowWrite": "array", "[]ColumnWrite": "array",
	}
)

func readFile(t *testing.T, name string) string {
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(text)
}

func TestDocumentIsCurrent(t *testing.T) {
	have := readFile(t, documentPath)
	want := generatedSection.ReplaceAllStringFunc(have, func(part string) string {
		match := generatedSection.FindStringSubmatch(part)
		return match[1] + describeFile(t, match[2]) + "\n<!-- end -->"
	})
	if *rewrite {
		require.NoError(t, os.WriteFile(documentPath, []byte(want), 0o644))
		return
	}
	require.Equal(t, want, have, "the page is stale: run make docs")
}

func oneLine(c *ast.CommentGroup) string { return strings.Join(strings.Fields(c.Text()), " ") }

func describeFile(t *testing.T, name string) (text string) {
	file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
	require.NoError(t, err)
	for _, decl := range file.Decls {
		d, ok := decl.(*ast.GenDecl)
		if !ok {
			continue
		}
		switch spec := d.Specs[0].(type) {
		case *ast.ValueSpec:
			if types.ExprString(spec.Type) == "Capabilities" {
				text += "\n| Capability | Meaning |\n|---|---|\n"
				for i, name := range capabilityNames {
					if name != "" {
						text += fmt.Sprintf("| `%s` | %s |\n", name, oneLine(d.Specs[i].(*ast.ValueSpec).Comment))
					}
				}
			}
		case *ast.TypeSpec:
			if s, ok := spec.Type.(*ast.StructType); ok && spec.Name.IsExported() {
				text += describeType(t, spec.Name.Name, d.Doc.Text(), s)
			}
		}
	}
	return text
}

func describeType(t *testing.T, name, doc string, s *ast.StructType) string {
	var rows string
	for _, f := range s.Fields.List {
		if f.Tag == nil || f.Tag.Value == "`json:\"-\"`" {
			continue
		}
		tag, goType := reflect.StructTag(strings.Trim(f.Tag.Value, "`")), types.ExprString(f.Type)
		keys := strings.ReplaceAll(tag.Get("head"), ",", "`, `")
		kind := cmp.Or(wireTypes[goType], "text")
		if member, _, _ := strings.Cut(tag.Get("json"), ","); member != "" {
			keys, kind = member, cmp.Or(jsonTypes[goType], "object")
		}
		assert.NotEmpty(t, f.Doc.Text(), "say what %s of %s means", keys, name)
		rows += fmt.Sprintf("| `%s` | %s | %s |\n", keys, kind, oneLine(f.Doc))
	}
	text := fmt.Sprintf("\n### %s\n\n%s", name, doc)
	if rows != "" {
		text += "\n| Key | Value | Meaning |\n|---|---|---|\n" + rows
	}
	if i := slices.IndexFunc(examples, func(e example) bool { return reflect.TypeOf(e.value).Name() == name }); i >= 0 {
		for key := range headOf(examples[i].wire) {
			assert.Contains(t, text, "`"+key+"`")
		}
		text += "\nExample: `" + strings.ReplaceAll(examples[i].wire, "&", " ") + "`\n"
	}
	return text
}

func TestEveryKeyHasAGoldenExample(t *testing.T) {
	for _, key := range regexp.MustCompile(`Head\w+ += "(.*)"`).FindAllStringSubmatch(readFile(t, "../keys.go"), -1) {
		assert.True(t, slices.ContainsFunc(examples, func(e example) bool { return hasKey(headOf(e.wire), key[1]) }), key[1])
	}
}

// Every name that is sent or stored must be described in EXTENSIONS.md. Each entry lists files or directories, and a
// pattern that finds these names in them.
func TestDocumentHasEveryName(t *testing.T) {
	document := readFile(t, documentPath)
	for _, source := range [][2]string{
		{"protocol/keys.go", `= "([a-z][\w-]*)"`},
		{"protocol/ext", `Code = "(.*)"`},
		{"client datasource internal protocol rm saga server", `"(qiao::[\w-]+)|json:"(qiao-[\w-]+)|"(qiao-[\w-]+)":`},
		{"internal/rowdiff protocol/outline.go datasource/xa/origin.go datasource/undo/shape.go server/callback/branch.go", `json:"([\w:-]+)`},
		{"datasource/undo", "Extension = \"(.*)\"|raw\\(`,\"(\\w+)\":"},
		{"datasource/internal/rollback/origin.go datasource/internal/dialect/dialect.go", `json:"([\w-]+)`},
		{"saga/machine", `= "(\w+)" +// Qiao's`},
		{"saga/code", `(?:key|code)[A-Z]\w* += "(\w+)"`},
		{"storage", `Label[A-Z]\w* = "(.*)"`},
		{"storage/redis", `"(qiao_\w+)"|prefix \+ "(QIAO_\w+)"`},
		{"script/server/db script/client", `CREATE TABLE.*\b(qiao_\w+)`},
	} {
		pattern := regexp.MustCompile(source[1])
		found := 0
		for _, dir := range strings.Fields(source[0]) {
			require.NoError(t, fs.WalkDir(os.DirFS(root), dir, func(name string, _ fs.DirEntry, err error) error {
				if err != nil || path.Ext(name) != ".go" && path.Ext(name) != ".sql" || strings.HasSuffix(name, "_test.go") {
					return err
				}
				for _, match := range pattern.FindAllStringSubmatch(readFile(t, path.Join(root, name)), -1) {
					found++
					if !strings.Contains(document, "`"+cmp.Or(match[1:]...)+"`") {
						t.Errorf("%s: describe `%s` in protocol/EXTENSIONS.md", name, cmp.Or(match[1:]...))
					}
				}
				return nil
			}))
		}
		assert.NotZero(t, found, "%s finds nothing in %s", source[1], source[0])
	}
}
