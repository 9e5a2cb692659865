//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// untimedPackages lists the directories whose tests mostly run compilers or simulations. They run in the first phase.
var untimedPackages = []string{"cmd/qiao/internal/actiongen", "cmd/qiao/internal/migrate", "saga/internal/sim", "script", "server/sim"}

// lintTests lists the tests that run a linter or a type checker, in packages whose other tests depend on time. They run
// in the first phase, and always in CI.
var lintTests = map[string][]string{
	"server/console":  {"TestPages/types", "TestPages/lint"},
	"test/javaclient": {"TestMavenVerifiesTheModule"},
	"test/upgrade":    {"TestPackagesAreCompatible"},
}

// exclusivePackages lists the directories whose tests get the machine to themselves, because they keep the frameworks'
// default timeouts.
var exclusivePackages = []string{"test/contract"}

// binariesDir returns the directory that holds the test binaries between the two phases. Like go test's own directory,
// it is outside of the clone, because qiao new behaves differently when its executable is inside.
func binariesDir() string {
	return filepath.Join(os.TempDir(), fmt.Sprint("qiao-test-binaries-", os.Getpid()))
}

// suite describes how the tests of one package run.
type suite struct {
	dir string
	// whole would run all tests of the package.
	whole invocation
	// plain is true for a package of the root module that does not use testenv, and so has no integration tests. One go
	// command tests all such packages, as in make test.
	plain bool
	// untimed and timed are the runs of the first and the second phase, unless the package is plain. They share one
	// binary, and each test is in exactly one of them.
	untimed, timed []invocation
	// named lists the tests that the runs select by name.
	named []string
}

// findSuites returns a suite for each package with tests that matches patterns and is in the scope, the slowest first.
// It adds the tests that are not in the scope to the summary.
func findSuites(ctx context.Context, r *report, patterns map[string][]string, s scope, environment []string) (suites []suite, err error) {
	sources, err := readDependencies()
	if err != nil {
		return nil, err
	}
	helpers := withImporters(sources, set{"internal/testing/testenv": true})
	for _, module := range slices.Sorted(maps.Keys(patterns)) {
		if slices.Contains(s.leftModules, module) {
			r.notRun("NOT RUN: " + module + ": all tests of the module" + leftToIntegration)
			continue
		}
		const withTests = "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}"
		packages, err := goList(ctx, append([]string{"-C", module, "-f", withTests}, patterns[module]...)...)
		if err != nil {
			return nil, err
		}
		_, core := splitCore(packages)
		for _, pkg := range packages {
			dir := path.Join(".", strings.TrimPrefix(pkg, rootModule))
			whole := invocation{module: module, packages: []string{pkg}, environment: environment}
			if module == "." && slices.Contains(core, pkg) {
				whole.flags = s.race
			}
			if module == "." && !helpers[dir] && !helpers.hasAny(sources[dir].testImports) {
				suites = append(suites, suite{dir: dir, whole: whole, plain: true})
				continue
			}
			s.subsets[dir].reportLeft(r, dir)
			suites = append(suites, newSuite(dir, whole, s.subsets[dir], lintTests[dir]))
		}
	}
	slices.SortStableFunc(suites, func(a, b suite) int { return slownessRank(a.dir) - slownessRank(b.dir) })
	return suites, nil
}

// newSuite divides the tests of a package among runs. The tests outside of the subset still run, but with integration
// tests disabled, so that no test of make test is lost and the summary counts the others as skipped.
func newSuite(dir string, whole invocation, sub subset, linters []string) suite {
	s := suite{dir: dir, whole: whole, named: slices.Concat(sub.tests, linters)}
	firstTier := whole
	firstTier.environment = withoutIntegration(whole.environment)
	listed, rest := firstTier, whole
	if sub.only {
		listed, rest = whole, firstTier
	}
	if len(sub.tests) > 0 {
		s.timed = append(s.timed, listed.filter("-run", sub.tests).filter("-skip", linters))
	}
	s.timed = append(s.timed, rest.filter("-skip", s.named))
	if isBelow(dir, untimedPackages) {
		s.untimed = s.timed
		s.timed = nil
	}
	if len(linters) > 0 {
		s.untimed = append(s.untimed, whole.filter("-run", linters))
	}
	return s
}

// filter returns a copy of t in which the flag, -run or -skip, matches exactly the given tests, if there are any.
func (t invocation) filter(flag string, tests []string) invocation {
	if len(tests) == 0 {
		return t
	}
	var alternatives []string
	for _, test := range tests {
		alternatives = append(alternatives, exactPattern(test))
	}
	t.runFlags = slices.Concat(t.runFlags, []string{flag + "=" + strings.Join(alternatives, "|")})
	return t
}

// outputFlag makes go test keep the suite's binary. A later go test with this flag finds the binary up to date, and
// does not link it again.
func (s suite) outputFlag() string {
	return "-o=" + filepath.Join(binariesDir(), s.dir, path.Base(s.whole.packages[0])+".test")
}

// runUntimed does the suite's part of the first phase, which includes linking its binary.
func (s suite) runUntimed(ctx context.Context, r *report) {
	if len(s.untimed) > 0 {
		s.run(ctx, r, s.untimed)
		return
	}
	name := "link " + s.dir
	end := r.begin(name)
	defer end()
	args := []string{"go", "-C", s.whole.module, "test", "-c", "-vet=off", s.outputFlag()}
	text, err := combinedOutput(ctx, slices.Concat(args, withRaceExemptions(s.whole.flags), s.whole.packages)...)
	if err != nil {
		r.commandFailed(name, fmt.Errorf("%w\n%s", err, text))
	}
}

// runTimed does the suite's part of the second phase. It then checks that every named test was found, because go test
// passes if a pattern matches nothing.
func (s suite) runTimed(ctx context.Context, r *report) {
	s.run(ctx, r, s.timed)
	if ctx.Err() != nil || runtime.GOOS != "linux" { // other systems lack the Linux-only tests
		return
	}
	for _, test := range s.named {
		name := shortName(s.whole.packages[0]) + " " + test
		if !r.hasFinished(name) {
			r.commandFailed(name, errors.New("go test reported no such test: if it was renamed, update ci.go or suite.go in script/suites"))
		}
	}
}

func (s suite) run(ctx context.Context, r *report, runs []invocation) {
	for _, t := range runs {
		t.runFlags = slices.Concat(t.runFlags, []string{s.outputFlag()})
		testSerially(ctx, r, t)
	}
}
