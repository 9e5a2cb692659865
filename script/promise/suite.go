//go:build unix

package main

import (
	"fmt"
	"slices"
)

// suite has the black-box tests of one package of one release, and their results.
type suite struct {
	Commit   string  `json:"release"`
	Package  string  `json:"package"`
	Seconds  float64 `json:"seconds"`
	Passed   int     `json:"passed"`
	Expected []note  `json:"expectedDifferences,omitempty"`
	LeftOut  []note  `json:"leftOut,omitempty"`
	Flaky    []note  `json:"flaky,omitempty"`
	Problems []note  `json:"problems,omitempty"`

	tree        string
	tests       []string
	args        []string // of go test
	differences []difference
	omitted     bool // as a whole
	alone       bool // it runs last, and with no other
}

// note says something about a test or, if Test is empty, about its package.
type note struct {
	Test string `json:"test,omitempty"`
	Text string `json:"text"`
}

func (s *suite) leaveOut(o omission) error {
	if len(o.Tests) == 0 {
		s.omitted, o.Tests = true, []string{"*"}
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
// A release's timing-dependent test cannot be repaired, so an unlisted failure is retried once.
// The retry also covers the tests that a panic cut off.
func (s *suite) check(goTest func(tests []string) results) {
	first := goTest(s.tests)
	if text, ok := first.packageFailure(); ok {
		s.Problems = append(s.Problems, note{Text: text})
		return
	}
	var retry []string
	for _, test := range s.tests {
		if len(s.unlisted(first, test)) > 0 {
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
			if first.action[test] != "" && len(s.unlisted(second, test)) == 0 {
				s.Flaky = append(s.Flaky, s.unlisted(first, test)...)
			}
		}
	}
	for _, d := range s.differences {
		for _, pattern := range d.Tests {
			if !slices.ContainsFunc(s.Expected, func(n note) bool { return matchTest(n.Test, pattern) && n.Text == d.reason() }) {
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
		if reason, ok := s.explain(failure); ok && !slices.Contains(s.Expected, note{failure.Test, reason}) {
			s.Expected = append(s.Expected, note{failure.Test, reason})
		}
	}
	s.Problems = append(s.Problems, s.unlisted(r, test)...)
}

// unlisted returns what went wrong in a top-level test, apart from the expected differences.
func (s *suite) unlisted(r results, test string) []note {
	return slices.DeleteFunc(r.failures(test), func(failure note) bool {
		_, ok := s.explain(failure)
		return ok
	})
}

func (s *suite) explain(failure note) (reason string, ok bool) {
	for _, d := range s.differences {
		named := slices.ContainsFunc(d.Tests, func(pattern string) bool { return matchTest(failure.Test, pattern) })
		if named && d.Output.MatchString(failure.Text) {
			return d.reason(), true
		}
	}
	return "", false
}
