package migrate

import (
	"bytes"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/modfile"

	"github.com/qiao-tx/qiao/internal/bounded"
)

// tree holds the Go modules, Go files and YAML files in the directory that "qiao
// migrate" rewrites from seata-go to Qiao's SDK.
type tree struct {
	dir     string
	fset    *token.FileSet
	modules []*module
	sources []*source
	// yamlFiles holds the paths of the YAML files, relative to dir.
	yamlFiles []string
}

// module is a Go module of the tree.
type module struct {
	dir, path string // dir is relative to the tree, and "." for its root
	vendored  bool
	goMod     []byte // the content of go.mod
}

// source is a Go file.
type source struct {
	name     string // relative to the tree, with slashes
	module   *module
	encoding fileEncoding
	// text is the file's content as it was parsed, after normalizeText has converted it.
	text []byte
	file *ast.File
	// parseErr is the syntax error, if the file has any.
	parseErr error
}

// fileEncoding records whether a file has a byte-order mark and CRLF line endings, which Go's tools do not write. They are
// removed before the file is edited, and restored afterwards.
type fileEncoding struct{ hasBOM, crlf bool }

var byteOrderMark = []byte("\xef\xbb\xbf")

// normalizeText removes the byte-order mark, converts CRLF to LF, and returns the text and its original encoding. Mixed
// line endings are left unchanged.
func normalizeText(data []byte) ([]byte, fileEncoding) {
	var f fileEncoding
	data, f.hasBOM = bytes.CutPrefix(data, byteOrderMark)
	crlfCount := bytes.Count(data, []byte("\r\n"))
	f.crlf = crlfCount > 0 && crlfCount == bytes.Count(data, []byte("\n")) && crlfCount == bytes.Count(data, []byte("\r"))
	if f.crlf {
		data = bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n"))
	}
	return data, f
}

// restore reverses normalizeText.
func (f fileEncoding) restore(text []byte) []byte {
	if f.crlf {
		text = bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n"))
	}
	if f.hasBOM {
		text = slices.Concat(byteOrderMark, text)
	}
	return text
}

// readTree reads the modules and files below dir. It skips vendor, node_modules, and the directories that Go's tools
// ignore.
func readTree(dir string) (*tree, error) {
	t := &tree{dir: dir, fset: token.NewFileSet()}
	var files []string
	err := filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(dir, name)
		if err != nil {
			return err
		}
		rel = filepath.ToSlash(rel)
		base := entry.Name()
		switch {
		case entry.IsDir() && rel != "." && isSkippedDir(base):
			return fs.SkipDir
		case !entry.Type().IsRegular():
		case base == "go.mod":
			return t.addModule(path.Dir(rel))
		case strings.HasSuffix(base, ".go"):
			files = append(files, rel)
		case strings.HasSuffix(base, ".yml"), strings.HasSuffix(base, ".yaml"):
			t.yamlFiles = append(t.yamlFiles, rel)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if len(t.modules) == 0 {
		return nil, t.noModuleError()
	}
	for _, name := range files {
		if err := t.addSource(name); err != nil {
			return nil, err
		}
	}
	return t, nil
}

// isSkippedDir reports whether readTree skips a directory with this base name.
func isSkippedDir(base string) bool {
	switch base {
	case "testdata", "node_modules", "vendor":
		return true
	}
	return base[0] == '.' || base[0] == '_'
}

func (t *tree) addModule(dir string) error {
	text, err := bounded.Source.ReadFile(filepath.Join(t.dir, dir, "go.mod"))
	if err != nil {
		return err
	}
	m := &module{dir: dir, path: modfile.ModulePath(text), goMod: text}
	if m.path == "" {
		return fmt.Errorf("%s names no module", filepath.Join(t.dir, dir, "go.mod"))
	}
	_, err = os.Stat(filepath.Join(t.dir, dir, "vendor", "modules.txt"))
	m.vendored = err == nil
	t.modules = append(t.modules, m)
	return nil
}

// noModuleError returns the error for a tree without a go.mod. If a parent directory has a go.mod, the error names that
// directory.
func (t *tree) noModuleError() error {
	dir, err := filepath.Abs(t.dir)
	if err != nil {
		return err
	}
	for up := filepath.Dir(dir); ; up = filepath.Dir(up) {
		if _, err := os.Stat(filepath.Join(up, "go.mod")); err == nil {
			return fmt.Errorf("%s is a part of the module in %s: give that directory, because types change in all its packages together", t.dir, up)
		}
		if up == filepath.Dir(up) {
			return fmt.Errorf("there is no go.mod in %s, above or below it: run go mod init first", t.dir)
		}
	}
}

// moduleOf returns the innermost module that contains the named file, or nil.
func (t *tree) moduleOf(name string) (found *module) {
	for _, m := range t.modules {
		if m.dir == "." || strings.HasPrefix(name, m.dir+"/") {
			// A longer directory is further inside. The root "." needs its own test,
			// because it is as long as a one-letter directory.
			if found == nil || len(m.dir) > len(found.dir) || found.dir == "." {
				found = m
			}
		}
	}
	return found
}

func (t *tree) addSource(name string) error {
	data, err := bounded.Source.ReadFile(filepath.Join(t.dir, name))
	if err != nil {
		return err
	}
	s := &source{name: name, module: t.moduleOf(name)}
	if s.module == nil {
		return nil
	}
	s.text, s.encoding = normalizeText(data)
	s.file, s.parseErr = parser.ParseFile(t.fset, name, s.text, parser.ParseComments)
	if s.file == nil {
		return errors.Join(s.parseErr, fmt.Errorf("%s cannot be read as Go", name))
	}
	t.sources = append(t.sources, s)
	return nil
}

// importPath returns the import path of the file's package.
func (s *source) importPath() string {
	dir := path.Dir(s.name)
	if s.module.dir != "." {
		dir = strings.TrimPrefix(strings.TrimPrefix(dir, s.module.dir), "/")
	}
	return path.Join(s.module.path, dir)
}

// imports returns the paths that the file imports.
func (s *source) imports() (paths []string) {
	for _, spec := range s.file.Imports {
		if p, err := strconv.Unquote(spec.Path.Value); err == nil {
			paths = append(paths, p)
		}
	}
	return paths
}

// unit is a set of files that are type-checked together: a package with its internal tests, or an external test
// package.
type unit struct {
	path    string
	sources []*source
}

// units returns the packages that may need rewriting. These are the packages that import seata-go or contain a string
// that starts with "seata-", such as a driver name, and the packages that import database/sql. Packages that import
// them, directly or indirectly, are included too, because they may handle values of these packages' types.
func (t *tree) units() []*unit {
	byKey := map[string]*unit{}
	var all []*unit
	for _, s := range t.sources {
		key := path.Dir(s.name) + " " + s.file.Name.Name
		u := byKey[key]
		if u == nil {
			u = &unit{path: s.importPath()}
			byKey[key] = u
			all = append(all, u)
		}
		u.sources = append(u.sources, s)
	}

	affected := map[*unit]bool{}
	affectedPaths := map[string]bool{} // import paths of the affected units
	isAffectedPath := func(importPath string) bool {
		_, isSeata := seataPackage(importPath)
		return isSeata || importPath == "database/sql" || affectedPaths[importPath]
	}
	isAffectedFile := func(s *source) bool {
		return slices.ContainsFunc(s.imports(), isAffectedPath) || bytes.Contains(s.text, []byte(`"seata-`))
	}

	// Each affected unit may make its importers affected too, so repeat until a pass finds no new unit.
	for again := true; again; {
		again = false
		for _, u := range all {
			if !affected[u] && slices.ContainsFunc(u.sources, isAffectedFile) {
				affected[u] = true
				affectedPaths[u.path] = true
				again = true
			}
		}
	}
	return slices.DeleteFunc(all, func(u *unit) bool { return !affected[u] })
}
