//go:build unix

package main

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// tidyDir is the package whose tests check rules for the whole tree. They run after every change.
const tidyDir = "script/tidy"

// set is a set of directories or files.
type set map[string]bool

func (s set) sorted() []string { return slices.Sorted(maps.Keys(s)) }

func (s set) hasAny(names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return s[name] })
}

// selection lists the packages that make changed lints and tests for a diff. Packages are identified by their
// directories.
type selection struct {
	lint set
	// near holds the packages to test first. They contain a changed file, or directly import a changed package in the
	// same top-level directory. dependent holds the remaining packages that import, run or read changed code or files.
	near, dependent set
	// pageTests lists, for packages in neither near nor dependent, the tests that read a changed Markdown page.
	pageTests map[string][]string
	// unknown holds the remaining packages whose tests read or build files by computed paths. Any change may affect
	// them.
	unknown set
	// unmapped holds the changed files that belong to no package and that no test mentions.
	unmapped set
}

// selectAffected maps changed files, which may have been deleted, to the packages that they can affect.
func selectAffected(packages map[string]*dependencies, files []string) selection {
	s := selection{lint: set{}, near: set{tidyDir: true}, dependent: set{}, pageTests: map[string][]string{}, unknown: set{}, unmapped: set{}}
	sources := set{} // packages in which a non-test input of the compiler has changed
	for _, file := range files {
		inputOf := compiledFrom(packages, file)
		for _, dir := range inputOf {
			s.lint[dir] = true
			s.near[dir] = true
			if !isTest(file) {
				sources[dir] = true
			}
		}
		if isPage(file) {
			continue // script/tidy checks it
		}
		if owner := packageOf(file); owner != "" {
			s.near[owner] = true
		} else if len(inputOf) == 0 {
			s.unmapped[file] = true
		}
	}
	rebuilt := withImporters(packages, sources)
	// Tests that only run the server are not affected by the samples, although the
	// qiao program links them for its demo. So leave the samples out when deciding
	// whether the server has changed.
	product := maps.Clone(sources)
	maps.DeleteFunc(product, func(dir string, _ bool) bool { return topOf(dir) == "samples" })
	serverChanged := withImporters(packages, product)[programDir]
	for dir, p := range packages {
		for _, imported := range slices.Concat(p.imports, p.testImports) {
			if sources[imported] && topOf(imported) == topOf(dir) {
				s.near[dir] = true
			}
		}
		if rebuilt[dir] || rebuilt.hasAny(p.testImports) {
			s.lint[dir] = true
			s.dependent[dir] = true
		}
		if p.runsServer && serverChanged {
			s.dependent[dir] = true
		}
		if p.usesTree {
			s.unknown[dir] = true
		}
		for _, r := range p.references {
			if rebuilt[r.path] {
				s.dependent[dir] = true
			}
			s.addReader(dir, r, files)
		}
	}
	s.prune(packages)
	return s
}

// addReader selects the package dir if its reference r matches a changed file. If the file is a Markdown page, only the
// tests in the source file that mentions the page are selected. Otherwise, correcting one sentence could start all the
// tests of AT mode.
func (s selection) addReader(dir string, r reference, files []string) {
	for _, file := range files {
		if !matches(r.path+"*", file) {
			continue
		}
		delete(s.unmapped, file)
		if isPage(file) && len(r.tests) > 0 {
			s.pageTests[dir] = append(s.pageTests[dir], r.tests...)
		} else {
			s.dependent[dir] = true
		}
	}
}

// prune removes deleted packages from the selection, and packages without tests from the sets to test. A package that
// is in several sets stays in the set that runs most of its tests.
func (s selection) prune(packages map[string]*dependencies) {
	untested := func(dir string) bool { return packages[dir] == nil || !packages[dir].hasTests }
	maps.DeleteFunc(s.lint, func(dir string, _ bool) bool { return packages[dir] == nil })
	maps.DeleteFunc(s.near, func(dir string, _ bool) bool { return untested(dir) })
	maps.DeleteFunc(s.dependent, func(dir string, _ bool) bool { return untested(dir) || s.near[dir] })
	maps.DeleteFunc(s.unknown, func(dir string, _ bool) bool { return untested(dir) || s.near[dir] || s.dependent[dir] })
	maps.DeleteFunc(s.pageTests, func(dir string, _ []string) bool { return s.near[dir] || s.dependent[dir] })
	for dir, tests := range s.pageTests {
		slices.Sort(tests)
		s.pageTests[dir] = slices.Compact(tests)
	}
}

// compiledFrom returns the packages whose build reads file, as Go source, as an embedded file, or as the module's
// go.mod or go.sum.
func compiledFrom(packages map[string]*dependencies, file string) (dirs []string) {
	if path.Ext(file) == ".go" && !isFixture(file) {
		dirs = append(dirs, path.Dir(file))
	}
	module := ""
	if base := path.Base(file); base == "go.mod" || base == "go.sum" {
		module = path.Dir(file)
	}
	for dir, p := range packages {
		// If file is no go.mod or go.sum, module is "", and no directory has the
		// prefix "/".
		inModule := module == "." || strings.HasPrefix(dir+"/", module+"/")
		embedded := slices.ContainsFunc(p.embeds, func(pattern string) bool { return matches(pattern, file) })
		if inModule || embedded {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// withImporters returns dirs together with all packages that import them, directly or indirectly. Imports in test files
// are ignored, because they do not propagate a change to further packages.
func withImporters(packages map[string]*dependencies, dirs set) set {
	all := maps.Clone(dirs)
	// Repeat until a pass adds no package.
	for size := 0; size < len(all); {
		size = len(all)
		for dir, p := range packages {
			if all.hasAny(p.imports) {
				all[dir] = true
			}
		}
	}
	return all
}

func topOf(dir string) string {
	top, _, _ := strings.Cut(dir, "/")
	return top
}

func isFixture(file string) bool { return slices.Contains(strings.Split(file, "/"), "testdata") }

func isPage(file string) bool { return path.Ext(file) == ".md" && !isFixture(file) }

// String formats the selection, with one line for each non-empty set.
func (s selection) String() string {
	var text strings.Builder
	line := func(title string, names []string) {
		if len(names) > 0 {
			fmt.Fprintf(&text, "%s: %s\n", title, strings.Join(names, " "))
		}
	}
	line("lint", s.lint.sorted())
	line("test first", s.near.sorted())
	for _, dir := range slices.Sorted(maps.Keys(s.pageTests)) {
		line("test the pages in "+dir, s.pageTests[dir])
	}
	line("test next", s.dependent.sorted())
	line("test without integration tests", s.unknown.sorted())
	line("no test is known to read", s.unmapped.sorted())
	return text.String()
}
