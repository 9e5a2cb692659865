//go:build unix

package main

import (
	"crypto/sha256"
	"fmt"
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// fingerprint is a hash of a test's source, and of all declarations in its package's
// test files that the test may use. Tests of different releases that have the same
// fingerprint are duplicates, so only one of them needs to run against the current
// code.
type fingerprint [sha256.Size]byte

var (
	wordPattern = regexp.MustCompile(`[A-Za-z_]\w*`)
	// fileAccessPattern matches source whose meaning depends on files, which may differ between releases.
	fileAccessPattern = regexp.MustCompile(`testdata|\.\./|"\.\."|_test\.go|go:embed`)
)

// fingerprints returns the fingerprint of each test in a directory, by test name. A test that reads files gets no
// fingerprint, because the files may differ between releases.
func fingerprints(dir string) (map[string]fingerprint, error) {
	packages, err := readTestFiles(dir)
	if err != nil {
		return nil, err
	}
	found := map[string]fingerprint{}
	for _, decls := range packages {
		for name := range decls {
			if !testNamePattern.MatchString(name) && !strings.HasPrefix(name, "Example") {
				continue
			}
			var sources []string
			stable := true
			for decl := range decls.reachableFrom(name, "TestMain", "init") {
				sources = append(sources, decl.source)
				stable = stable && !decl.readsFiles
			}
			if stable {
				slices.Sort(sources)
				found[name] = sha256.Sum256([]byte(name + strings.Join(sources, "\n")))
			}
		}
	}
	return found, nil
}

// declaration is a top-level declaration in a test file.
type declaration struct {
	source string
	// mentions lists every word of the source. Words in strings are included, because a test may run another test by
	// name in a child process.
	mentions   []string
	readsFiles bool
}

// declarations holds the declarations of a package's test files, under the names that declaredNames returns.
type declarations map[string][]*declaration

// reachableFrom returns the named declarations, and all declarations that they mention directly or indirectly.
func (d declarations) reachableFrom(names ...string) map[*declaration]bool {
	reached := map[*declaration]bool{}
	// names is a work queue, which grows during the loop.
	for i := 0; i < len(names); i++ {
		for _, decl := range d[names[i]] {
			if !reached[decl] {
				reached[decl] = true
				names = append(names, decl.mentions...)
			}
		}
	}
	return reached
}

// readTestFiles returns the declarations of a directory's test files, by their package.
func readTestFiles(dir string) (map[string]declarations, error) {
	names, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return nil, err
	}
	packages := map[string]declarations{}
	for _, name := range names {
		source, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, name, source, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		if packages[file.Name.Name] == nil {
			packages[file.Name.Name] = declarations{}
		}
		decls := packages[file.Name.Name]
		start := file.Name.End() // where the next declaration starts, including its directives
		for _, decl := range file.Decls {
			text := source[files.Position(start).Offset:files.Position(decl.End()).Offset]
			start = decl.End()
			for _, name := range declaredNames(decl) {
				normalized := normalizeSource(text, strings.HasPrefix(name, "Example"))
				decls[name] = append(decls[name], &declaration{
					source:     normalized,
					mentions:   wordPattern.FindAllString(normalized, -1),
					readsFiles: fileAccessPattern.MatchString(normalized),
				})
			}
		}
	}
	return packages, nil
}

// declaredNames returns the names by which other code can refer to a declaration.
func declaredNames(decl ast.Decl) (names []string) {
	switch decl := decl.(type) {
	case *ast.FuncDecl:
		if decl.Recv == nil || !decl.Name.IsExported() {
			return []string{decl.Name.Name}
		}
		// Another package may call an exported method through an interface, so it belongs to its type.
		for node := range ast.Preorder(decl.Recv.List[0].Type) {
			if name, ok := node.(*ast.Ident); ok {
				return []string{name.Name}
			}
		}
	case *ast.GenDecl:
		for _, spec := range decl.Specs {
			switch spec := spec.(type) {
			case *ast.TypeSpec:
				names = append(names, spec.Name.Name)
			case *ast.ValueSpec:
				for _, name := range spec.Names {
					names = append(names, name.Name)
				}
			}
		}
	}
	return names
}

// normalizeSource returns the tokens of source as text, so that formatting does not affect a fingerprint. It drops comments
// other than //go: directives. In an example it keeps all comments, because they contain the expected output.
func normalizeSource(source []byte, example bool) string {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, scanner.ScanComments)
	var text strings.Builder
	for {
		_, kind, literal := s.Scan()
		if kind == token.EOF {
			return text.String()
		}
		if kind != token.COMMENT || example || strings.HasPrefix(literal, "//go:") {
			fmt.Fprintf(&text, "%d %s ", kind, literal)
		}
	}
}
