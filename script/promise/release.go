//go:build unix

package main

import (
	"context"
	"fmt"
	"go/ast"
	"go/build"
	"go/doc"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/testing/supported"
)

// release holds the test suites of one earlier release of Qiao, with one suite for
// each package. They run in a temporary tree that contains the current code, to
// check that it is still compatible. Only black-box tests, which use just the public
// API, are run.
type release struct {
	Commit string
	Suites []*suite
	// WhiteBox counts the tests that are left out because they may depend on internals. These are the tests declared
	// inside a supported package, and all tests of unsupported packages.
	WhiteBox int
	// Reworded counts the text replacements that were applied to the selected tests,
	// to adapt them to messages whose wording has changed.
	Reworded int
}

// checkOut builds the release's tree, and selects the black-box tests of the given packages. If packages is empty, it
// selects all packages.
func (r *release) checkOut(ctx context.Context, tree string, packages []string) error {
	pathPrefix := "script/promise/releases/" + r.Commit
	text, err := os.ReadFile(pathPrefix + ".yaml")
	if err != nil {
		return err
	}
	expected, err := parseExpectations(text)
	if err != nil {
		return fmt.Errorf("%s.yaml: %w", pathPrefix, err)
	}
	supportedPackages, err := supported.Packages(".")
	if err != nil {
		return err
	}
	files, err := writeCombinedTree(ctx, r.Commit, tree, expected.Shared)
	if err != nil {
		return err
	}
	if err := applyPatch(ctx, tree, pathPrefix+".patch"); err != nil {
		return err
	}

	selected := func(dir string) bool { return len(packages) == 0 || matchPackage(dir, packages...) }
	for dir, messages := range expected.Reworded {
		if err := reword(tree, files, dir, messages); err != nil {
			return err
		}
		if selected(dir) {
			r.Reworded += len(messages)
		}
	}

	// Add the black-box tests to their suites, and remove the other test files from the tree.
	for _, name := range slices.DeleteFunc(files, isSupportFile) {
		dir := path.Dir(name)
		tests, external, err := declaredTests(filepath.Join(tree, name))
		if err != nil {
			return err
		}
		// A sample is a user's program, so all its tests see Qiao from outside.
		inSample := matchPackage(dir, "samples/...")
		usesPublicAPI := external && slices.Contains(supportedPackages, dir)
		listedAsBlackBox := slices.ContainsFunc(expected.BlackBox, func(pattern string) bool { return matchTest(name, pattern) })
		if inSample || usesPublicAPI || listedAsBlackBox {
			r.addTests(tree, dir, tests)
			continue
		}
		if selected(dir) {
			r.WhiteBox += len(tests)
		}
		if err := os.Remove(filepath.Join(tree, name)); err != nil {
			return err
		}
	}

	if err := r.applyExpectations(expected); err != nil {
		return fmt.Errorf("%s.yaml: %w", pathPrefix, err)
	}
	r.Suites = slices.DeleteFunc(r.Suites, func(s *suite) bool { return !selected(s.Package) })
	return nil
}

// isSupportFile reports whether a release's file is the source of neither a test nor a sample.
func isSupportFile(name string) bool {
	if strings.Contains(name, "/testdata/") {
		return true
	}
	isSample := matchPackage(name, "samples/...") && path.Ext(name) == ".go"
	isTest := strings.HasSuffix(name, "_test.go")
	return !isSample && !isTest
}

// findSuite returns the suite of the package in dir, or nil if there is none.
func (r *release) findSuite(dir string) *suite {
	if i := slices.IndexFunc(r.Suites, func(s *suite) bool { return s.Package == dir }); i >= 0 {
		return r.Suites[i]
	}
	return nil
}

// addTests adds tests to the suite of the package in dir, and creates the suite if necessary.
func (r *release) addTests(tree, dir string, tests []string) {
	s := r.findSuite(dir)
	if s == nil {
		s = &suite{Package: dir, Commit: r.Commit, tree: tree}
		r.Suites = append(r.Suites, s)
	}
	s.tests = append(s.tests, tests...)
}

// applyExpectations assigns the omissions (tests that are not run) and the
// differences (expected failures) in e to their suites. It returns an error for an
// entry that could never apply.
func (r *release) applyExpectations(e expectations) error {
	for _, o := range e.LeftOut {
		s := r.findSuite(o.Package)
		if s == nil {
			return fmt.Errorf("%q has no black-box tests to leave out", o.Package)
		}
		if err := s.leaveOut(o); err != nil {
			return err
		}
	}
	for _, d := range e.Differences {
		s := r.findSuite(d.Package)
		if s == nil || len(s.tests) == 0 {
			return fmt.Errorf("%q has a difference, but no tests that run", d.Package)
		}
		s.differences = append(s.differences, d)
	}
	return nil
}

func (r *release) failed() bool {
	return slices.ContainsFunc(r.Suites, func(s *suite) bool { return len(s.Problems) > 0 })
}

// testNamePattern matches the names that go test runs: "Test" or "Fuzz", not
// followed by a lower-case letter.
var testNamePattern = regexp.MustCompile(`^(Test|Fuzz)($|\P{Ll})`)

// declaredTests returns the functions of a file that go test runs on this platform,
// and reports whether the file belongs to an external test package.
func declaredTests(name string) (tests []string, external bool, err error) {
	matchesPlatform, err := build.Default.MatchFile(filepath.Split(name))
	if !matchesPlatform || !strings.HasSuffix(name, "_test.go") {
		return nil, false, err
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
	if err != nil {
		return nil, false, err
	}
	for _, decl := range file.Decls {
		f, ok := decl.(*ast.FuncDecl)
		if !ok || f.Recv != nil {
			continue
		}
		if f.Name.Name != "TestMain" && testNamePattern.MatchString(f.Name.Name) {
			tests = append(tests, f.Name.Name)
		}
	}
	for _, example := range doc.Examples(file) {
		if example.Output != "" || example.EmptyOutput { // examples without output are only compiled
			tests = append(tests, "Example"+example.Name)
		}
	}
	return tests, strings.HasSuffix(file.Name.Name, "_test"), nil
}
