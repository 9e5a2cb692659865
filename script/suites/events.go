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

// event is a line of go test -json, as go doc test2json tells.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
	// ImportPath names what a compiler's output is about, FailedBuild what could not be
	// built for a package that failed.
	ImportPath, FailedBuild string
}

// suite is the tests of one package while they run.
type suite struct {
	run tests
	log *os.File
	// output has the lines of each test; those of the package itself are under "".
	output map[string]*excerpt
	// running has the tests that have begun and not ended, and failed those whose failure
	// must not be told again by what they are a part of.
	running, failed map[string]bool
	// parts has, for a test with subtests that have ended, whether any of them ran.
	parts map[string]bool
	told  bool // that a test has failed
	// remembered is whether go test repeats what it wrote when these tests passed.
	remembered bool
	took       []timing
}

// event takes in what go test tells of a run.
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

// testEvent counts a test that has ended. One that fails because a part of it does is not
// counted beside the part.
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
		} else if !strings.Contains(reason, "NOT RUN: ") { // which is told once for all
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

// notePart notes, for each test that contains the given one, whether that ran.
func (s *suite) notePart(test string, ran bool) {
	for i := range len(test) {
		if test[i] == '/' {
			s.parts[test[:i]] = s.parts[test[:i]] || ran
		}
	}
}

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

// packageFailed tells what no test that has ended tells: a package that does not compile, a
// process that ended in the middle of tests, a check after the last one.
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

// shortName is a package's directory in the tree.
func shortName(pkg string) string { return strings.TrimPrefix(pkg, ours+"/") }

// repeat is the command that runs a test again, or all of a package.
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

// pattern is the argument of -run, for a shell, that chooses one test.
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
	left        int // how many between them are not kept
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
