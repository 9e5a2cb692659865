//go:build unix

package main

import (
	"fmt"
	"slices"
)

// suite holds the black-box tests of one package of an earlier release, and their
// results against the current code. A difference is a failure that is listed as
// expected for that release, for example because a bug fix has changed the result.
type suite struct {
	Commit   string  `json:"release"`
	Package  string  `json:"package"`
	Seconds  float64 `json:"seconds"`
	Passed   int     `json:"passed"`
	Expected []note  `json:"expectedDifferences,omitempty"`
	LeftOut  []note  `json:"leftOut,omitempty"`
	Flaky    []note  `json:"flaky,omitempty"`
	Problems []note  `json:"problems,omitempty"`

	// tree is the root of the source tree in which the tests run.
	tree        string
	tests       []string
	args        []string // extra arguments for go test
	differences []difference
	omitted     bool // the whole package is left out
	runsAlone   bool // the suite runs last, with no other suite in parallel
}

// note is a message about a test or, if Test is empty, about its package.
type note struct {
	Test string `json:"test,omitempty"`
	Text string `json:"text"`
}

// leaveOut moves the tests that o matches to s.LeftOut. It returns an error if a pattern matches no test.
func (s *suite) leaveOut(o omission) error {
	if len(o.Tests) == 0 {
		s.omitted = true
		o.Tests = []string{"*"}
	}
	for _, pattern := range o.Tests {
		var kept []string
		for _, test := range s.tests {
			if matchTest(test, pattern) {
				s.LeftOut = append(s.LeftOut, note{test, o.Reason})
			} else {
				kept = append(kept, test)
			}
		}
		if len(kept) == len(s.tests) {
			return fmt.Errorf("%s has no test %s to leave out", s.Package, pattern)
		}
		s.tests = kept
	}
	return nil
}

// check runs the tests and compares their results with the expected differences.
//
// A test with an unexpected failure is retried once, because a timing-dependent test in an old release cannot be
// repaired. The retry also covers the tests that did not run because of a panic.
func (s *suite) check(goTest func(tests []string) results) {
	first := goTest(s.tests)
	if text, ok := first.packageFailure(); ok {
		s.Problems = append(s.Problems, note{Text: text})
		return
	}
	var retry []string
	for _, test := range s.tests {
		if len(s.unexpectedFailures(first, test)) > 0 {
			retry = append(retry, test)
		} else {
			s.record(first, test)
		}
	}
	if len(retry) > 0 {
		second := goTest(retry)
		if text, ok := second.packageFailure(); ok {
			s.Problems = append(s.Problems, note{Text: text})
		}
		for _, test := range retry {
			s.record(second, test)
			ranFirstTime := first.action[test] != ""
			if ranFirstTime && len(s.unexpectedFailures(second, test)) == 0 {
				s.Flaky = append(s.Flaky, s.unexpectedFailures(first, test)...)
			}
		}
	}
	s.reportMissingDifferences()
}

// reportMissingDifferences records a problem for each test pattern of a listed difference that no failure has
// matched.
func (s *suite) reportMissingDifferences() {
	for _, d := range s.differences {
		for _, pattern := range d.Tests {
			occurred := slices.ContainsFunc(s.Expected, func(n note) bool { return matchTest(n.Test, pattern) && n.Text == d.reason() })
			if !occurred {
				s.Problems = append(s.Problems, note{pattern, "the listed difference did not occur: " + d.reason()})
			}
		}
	}
}

// record notes the final result of a top-level test.
func (s *suite) record(r results, test string) {
	switch r.action[test] {
	case "pass":
		s.Passed++
	case "skip":
		s.LeftOut = append(s.LeftOut, note{test, "skipped by the release itself"})
	}
	for _, failure := range r.failures(test) {
		if reason, ok := s.expectedReason(failure); ok && !slices.Contains(s.Expected, note{failure.Test, reason}) {
			s.Expected = append(s.Expected, note{failure.Test, reason})
		}
	}
	s.Problems = append(s.Problems, s.unexpectedFailures(r, test)...)
}

// unexpectedFailures returns the failures of a top-level test that no expected difference explains.
func (s *suite) unexpectedFailures(r results, test string) []note {
	return slices.DeleteFunc(r.failures(test), func(failure note) bool {
		_, ok := s.expectedReason(failure)
		return ok
	})
}

// expectedReason returns the reason of the expected difference that matches a failure, if there is one.
func (s *suite) expectedReason(failure note) (reason string, ok bool) {
	for _, d := range s.differences {
		named := slices.ContainsFunc(d.Tests, func(pattern string) bool { return matchTest(failure.Test, pattern) })
		if named && d.Output.MatchString(failure.Text) {
			return d.reason(), true
		}
	}
	return "", false
}
