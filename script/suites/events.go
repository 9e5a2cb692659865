//go:build unix

package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// event is one line of the output of go test -json. See go doc test2json for the format.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
}

// runningPackage holds the state of one package's tests while they run.
type runningPackage struct {
	// output holds the output of each running test. If the test is skipped, the output gives the reason.
	output map[string][]string
	// subtests has an entry for each test with finished subtests.
	subtests  map[string]subtestResults
	anyFailed bool
	cached    bool // go test replayed a cached result instead of running the tests
	durations []timing
}

type subtestResults struct{ anyPassed, anyFailed bool }

// record updates the report's counts and lists with one event. The output of failed tests is left to gotestsum; see
// failures.go.
func (r *report) record(run invocation, e event) {
	if e.Package == "" {
		return // compiler output
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.packages[e.Package]
	if p == nil {
		p = &runningPackage{output: map[string][]string{}, subtests: map[string]subtestResults{}}
		r.packages[e.Package] = p
	}
	finished := e.Action == "pass" || e.Action == "skip" || e.Action == "fail"
	switch {
	case finished && e.Test != "":
		r.testFinished(run, p, e)
	case finished:
		r.packageFinished(run, p, e)
	case e.Test != "" && !strings.HasPrefix(e.Output, "=== "):
		p.output[e.Test] = append(p.output[e.Test], e.Output)
	case strings.HasPrefix(e.Output, "ok  \t"), strings.HasPrefix(e.Output, "FAIL\t"):
		r.printLine("%s", strings.TrimSpace(e.Output))
		p.cached = strings.HasSuffix(e.Output, "(cached)\n")
	}
}

func (r *report) testFinished(run invocation, p *runningPackage, e event) {
	name := shortName(e.Package) + " " + e.Test
	r.finished[name] = true
	output := p.output[e.Test]
	subtests, hasSubtests := p.subtests[e.Test]
	delete(p.output, e.Test)
	delete(p.subtests, e.Test)

	// go test also passes a test whose subtests were all skipped.
	passed := e.Action == "pass" && (subtests.anyPassed || !hasSubtests)
	failed := e.Action == "fail"
	p.updateAncestors(e.Test, passed, failed)
	switch {
	case passed:
		r.passed++
	case failed && !subtests.anyFailed: // a subtest's failure is not counted again for its parent
		p.anyFailed = true
		r.fail(failure{name, run.rerunCommand(e.Package, e.Test)}, e.Elapsed)
	case e.Action == "skip":
		r.testSkipped(name, strings.Join(output, ""))
		return
	}
	if !strings.Contains(e.Test, "/") {
		p.durations = append(p.durations, timing{name, e.Elapsed})
	}
}

// updateAncestors adds a subtest's result to each test above it.
func (p *runningPackage) updateAncestors(test string, passed, failed bool) {
	for i := range len(test) {
		if test[i] == '/' {
			before := p.subtests[test[:i]]
			p.subtests[test[:i]] = subtestResults{before.anyPassed || passed, before.anyFailed || failed}
		}
	}
}

func (r *report) testSkipped(name, output string) {
	r.skipped++
	reason, _, _ := strings.Cut(output, "--- SKIP")
	if strings.Contains(reason, testenv.IntegrationSkip) {
		r.integrationSkips++
		return
	}
	if strings.Contains(reason, "NOT RUN: ") {
		return // testenv.Missing has written the reason to the file that printNotRun prints
	}
	r.notRunLines = append(r.notRunLines, fmt.Sprintf("NOT RUN: %s: %s", name, strings.TrimSpace(reason)))
}

func (r *report) packageFinished(run invocation, p *runningPackage, e event) {
	delete(r.packages, e.Package)
	if p.cached {
		r.cachedPackages++
		return
	}
	r.durations = append(r.durations, p.durations...)
	if e.Action == "fail" && !p.anyFailed {
		// The package did not compile, its process exited during a test, or a check failed after the last test.
		r.fail(failure{shortName(e.Package), run.rerunCommand(e.Package, "")}, e.Elapsed)
	}
}

// shortName converts an import path to a directory relative to the root of the tree.
func shortName(pkg string) string { return strings.TrimPrefix(pkg, rootModule+"/") }

// rerunCommand returns the shell command that runs a test again. If test is empty, the command runs all tests of the
// package.
func (t invocation) rerunCommand(pkg, test string) string {
	count := fmt.Sprint("-count=", max(1, t.count))
	words := []string{"go", "test", count}
	path := strings.TrimPrefix(pkg, rootModule)
	if t.module != "." {
		words = []string{"go", "-C", t.module, "test", count}
		path = strings.TrimPrefix(path, "/"+t.module)
	}
	words = append(append(words, t.flags...), "."+path)
	if slices.Contains(t.environment, enableIntegration) {
		words = slices.Insert(words, 0, enableIntegration)
	}
	if test != "" {
		words = append(words, "-run", runPattern(test))
	}
	return strings.Join(words, " ")
}

// runPattern returns a shell-quoted argument for -run that selects exactly the given test.
func runPattern(test string) string {
	return "'" + strings.ReplaceAll(exactPattern(test), "'", `'\''`) + "'"
}

// exactPattern returns a pattern for -run or -skip that matches exactly the given test.
func exactPattern(test string) string {
	parts := strings.Split(test, "/")
	for i, part := range parts {
		parts[i] = "^" + regexp.QuoteMeta(part) + "$"
	}
	return strings.Join(parts, "/")
}
