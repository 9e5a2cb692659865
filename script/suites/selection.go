//go:build unix

package main

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// tidyDir has the rules for the whole tree, so its tests run after every change.
const tidyDir = "script/tidy"

// set is a set of directories or files.
type set map[string]bool

func (s set) sorted() []string { return slices.Sorted(maps.Keys(s)) }

func (s set) hasAny(names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return s[name] })
}

// selection is what a change can affect. Packages are named by their directories.
type selection struct {
	lint set
	// near are the packages to test that contain a changed file, or import a changed package of their own top-level directory.
	// Dependent are the others that import, run or read what has changed.
	near, dependent set
	// pageTests has, for other packages, the tests that read a changed page of the manual.
	pageTests map[string][]string
	// unknown are the other packages whose tests read or build files that their source does not name.
	unknown set
	// unmapped are the changed files that no package contains and no test names.
	unmapped set
}

// selectAffected maps changed files, which may have been deleted, to the packages that they can affect.
func selectAffected(packages map[string]*dependencies, files []string) selection {
	s := selection{lint: set{}, near: set{tidyDir: true}, dependent: set{}, pageTests: map[string][]string{}, unknown: set{}, unmapped: set{}}
	sources := set{} // packages whose own input to the compiler has changed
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

// addReader selects a package if it names a changed file. For a page it selects only the tests beside that name, because
// a corrected sentence should not start all tests of AT.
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

// prune removes packages that are gone or have no tests to run, and leaves each in the set that tests most of it.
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

// compiledFrom returns the packages for which the compiler reads a file.
func compiledFrom(packages map[string]*dependencies, file string) (dirs []string) {
	if path.Ext(file) == ".go" && !isFixture(file) {
		dirs = append(dirs, path.Dir(file))
	}
	module := ""
	if base := path.Base(file); base == "go.mod" || base == "go.sum" {
		module = path.Dir(file)
	}
	for dir, p := range packages {
		inModule := module == "." || strings.HasPrefix(dir+"/", module+"/")
		embedded := slices.ContainsFunc(p.embeds, func(pattern string) bool { return matches(pattern, file) })
		if inModule || embedded {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// withImporters adds the packages that import the given ones, directly or not. Imports of tests do not spread a change.
func withImporters(packages map[string]*dependencies, dirs set) set {
	all := maps.Clone(dirs)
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

// String has a line for each part that is not empty.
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
