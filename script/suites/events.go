//go:build unix

package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// event is one line of the output of go test -json. See go doc test2json for the format.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
	// ImportPath is set in build events, and identifies the package that the compiler's output refers to. FailedBuild
	// is set when a package fails because of a build error, and identifies the package that did not compile.
	ImportPath, FailedBuild string
}

// suite holds the state of one package's tests while they run.
type suite struct {
	run tests
	log *os.File
	// output holds the output of each test, by test name. Output that belongs to no test is stored under "".
	output map[string]*excerpt
	// running is the set of tests that have started but not finished. failed is the set of failed tests. It is kept so
	// that a subtest's failure is not reported a second time for its parent.
	running, failed map[string]bool
	// parts has an entry for each test with finished subtests. The value is true if at least one of the subtests passed
	// instead of being skipped.
	parts map[string]bool
	told  bool // whether a test failure has been reported
	// remembered is true if go test replayed a cached result instead of running the tests.
	remembered bool
	took       []timing
}

// event updates the report with one event from go test -json.
func (r *report) event(run tests, e event) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.ImportPath != "" {
		r.builds[e.ImportPath] += e.Output
		return nil
	}
	s := r.suites[e.Package]
	if s == nil {
		log, err := os.Create(r.logName(e.Package))
		if err != nil {
			return err
		}
		s = &suite{run: run, log: log, output: map[string]*excerpt{}, running: map[string]bool{}, failed: map[string]bool{}, parts: map[string]bool{}}
		r.suites[e.Package] = s
	}
	switch {
	case e.Action == "output":
		return r.output(s, e)
	case e.Test != "":
		r.testEvent(s, e)
		return nil
	case e.Action == "pass", e.Action == "skip", e.Action == "fail":
		delete(r.suites, e.Package)
		switch {
		case e.Action == "fail":
			r.packageFailed(s, e)
			r.took = append(r.took, s.took...)
		case s.remembered:
			r.remembered++
		default:
			r.took = append(r.took, s.took...)
		}
		return s.log.Close()
	}
	return nil
}

// output handles a line of test output. It writes the line to the package's log, and keeps an excerpt in case the test
// fails. A package's result line is printed immediately.
func (r *report) output(s *suite, e event) error {
	x := s.output[e.Test]
	if x == nil {
		x = &excerpt{}
		s.output[e.Test] = x
	}
	switch line := strings.TrimSuffix(e.Output, "\n"); {
	case e.Test == "" && (strings.HasPrefix(line, "ok  \t") || strings.HasPrefix(line, "FAIL\t")):
		r.say("%s", line)
		s.remembered = strings.HasSuffix(line, "(cached)")
	case !strings.HasPrefix(line, "=== "):
		x.add(line)
	}
	_, err := s.log.WriteString(e.Output)
	return err
}

// testEvent handles an event of a single test, and counts the test when it finishes. A test that fails because of a
// subtest is not counted in addition to the subtest.
func (r *report) testEvent(s *suite, e event) {
	short := shortName(e.Package) + " " + e.Test
	if e.Action != "run" {
		delete(s.running, e.Test)
	}
	switch e.Action {
	case "run":
		s.running[e.Test] = true
		return
	case "pass":
		if ran, hasParts := s.parts[e.Test]; ran || !hasParts { // go test passes a test whose subtests were all skipped
			r.passed++
			s.notePart(e.Test, true)
		}
	case "skip":
		s.notePart(e.Test, false)
		r.skipped++
		reason, _, _ := strings.Cut(s.output[e.Test].String(), "--- SKIP")
		if strings.Contains(reason, testenv.IntegrationSkip) {
			r.integration++
		} else if !strings.Contains(reason, "NOT RUN: ") { // sayLeft prints such reasons, once each
			r.left = append(r.left, fmt.Sprintf("NOT RUN: %s: %s", short, strings.TrimSpace(reason)))
		}
	case "fail":
		r.testFailed(s, e, short)
	default: // pause, cont and the like
		s.running[e.Test] = true
		return
	}
	if e.Action != "skip" && !strings.Contains(e.Test, "/") {
		s.took = append(s.took, timing{short, e.Elapsed})
	}
	delete(s.output, e.Test)
}

// notePart records in s.parts, for each ancestor of a subtest, whether the subtest ran.
func (s *suite) notePart(test string, ran bool) {
	for i := range len(test) {
		if test[i] == '/' {
			s.parts[test[:i]] = s.parts[test[:i]] || ran
		}
	}
}

// testFailed reports a failed test, unless the failure of one of its subtests has already been reported.
func (r *report) testFailed(s *suite, e event, short string) {
	part := false
	for other := range s.failed {
		if strings.HasPrefix(other, e.Test+"/") {
			part = true
			delete(s.failed, other)
		}
	}
	s.failed[e.Test], s.told = true, true
	if !part {
		r.fail(failure{short, s.run.repeat(e.Package, e.Test), s.output[e.Test].String(), r.logName(e.Package)}, e.Elapsed)
	}
}

// packageFailed reports the failures of a package that no finished test accounts for: a build error, a process that
// exited in the middle of a test, or a check that failed after the last test.
func (r *report) packageFailed(s *suite, e event) {
	if e.FailedBuild != "" {
		r.fail(failure{"build " + shortName(e.Package), s.run.repeat(e.Package, ""), r.builds[e.FailedBuild], ""}, e.Elapsed)
		return
	}
	for test := range s.running {
		inner := false
		for other := range s.running {
			inner = inner || strings.HasPrefix(other, test+"/")
		}
		if !inner {
			text := s.output[test].String() + "\nit had not ended when its process did"
			r.fail(failure{shortName(e.Package) + " " + test, s.run.repeat(e.Package, test), text, r.logName(e.Package)}, e.Elapsed)
		}
	}
	if len(s.running) == 0 && !s.told {
		r.fail(failure{shortName(e.Package), s.run.repeat(e.Package, ""), s.output[""].String(), r.logName(e.Package)}, e.Elapsed)
	}
}

// shortName converts an import path to a directory relative to the root of the tree.
func shortName(pkg string) string { return strings.TrimPrefix(pkg, ours+"/") }

// repeat returns the shell command that runs a test again. If test is empty, the command runs all tests of the package.
func (t tests) repeat(pkg, test string) string {
	count := fmt.Sprint("-count=", max(1, t.count))
	words := []string{"go", "test", count}
	path := strings.TrimPrefix(pkg, ours)
	if t.module != "." {
		words = []string{"go", "-C", t.module, "test", count}
		path = strings.TrimPrefix(path, "/"+t.module)
	}
	words = append(append(words, t.flags...), "."+path)
	if slices.Contains(t.environment, integration) {
		words = slices.Insert(words, 0, integration)
	}
	if test != "" {
		words = append(words, "-run", pattern(test))
	}
	return strings.Join(words, " ")
}

// pattern returns a shell-quoted argument for -run that selects exactly the given test.
func pattern(test string) string {
	parts := strings.Split(test, "/")
	for i, part := range parts {
		parts[i] = "^" + regexp.QuoteMeta(part) + "$"
	}
	return "'" + strings.ReplaceAll(strings.Join(parts, "/"), "'", `'\''`) + "'"
}

// excerpt keeps the first and the last lines of a text.
type excerpt struct {
	first, last []string
	left        int // number of lines omitted between first and last
}

const (
	firstLines = 15
	lastLines  = 20
)

func (x *excerpt) add(line string) {
	if len(x.first) < firstLines {
		x.first = append(x.first, line)
		return
	}
	x.last = append(x.last, line)
	if len(x.last) > lastLines {
		x.last = x.last[1:]
		x.left++
	}
}

func (x *excerpt) String() string {
	if x == nil {
		return ""
	}
	lines := x.first
	if x.left > 0 {
		lines = append(lines[:len(lines):len(lines)], fmt.Sprintf("    ... %d more lines ...", x.left))
	}
	return strings.Join(append(lines[:len(lines):len(lines)], x.last...), "\n")
}
