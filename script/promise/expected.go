//go:build unix

package main

import (
	"bytes"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// The command promise runs the tests of each earlier release against the current
// code, to show that users' programs keep working. This file reads the list of
// exceptions that each release has.

// incompatibleChanges names the incompatible changes that docs/upgrading.md describes. The list is closed: any other
// change must keep users' programs working.
var incompatibleChanges = []string{
	"whole-numbers", "nested-rollback-rules", "null-output", "redirected-post",
	"one-unavailable-type", "grpc-proxy", "mysql-driver", "parked-counter",
	"awaited-calls", "try-context", "registered-driver", "wrapped-deadlock", "hidden-cascade",
}

// expectations holds the contents of releases/COMMIT.yaml. That file lists the accepted differences between a release's
// tests and the current code, and the adjustments that the tests need.
type expectations struct {
	Differences []difference
	LeftOut     []omission `yaml:"left-out"`
	// Reworded holds text replacements for the release's tests, by package. A replacement maps an old part of a message
	// to its current wording. It can also map an input that a bug fix has made valid to an input that is still invalid.
	// For the tests in BlackBox, it can map a private name to the current one.
	// Replacing the text keeps the tests' other assertions in force.
	Reworded map[string]map[string]string
	// Shared maps the release's path of an internal package to its current path. It lists the packages whose state or
	// types the tests share with the product code. For any other internal package, the tests get the release's own
	// copy, even if the package has moved since.
	Shared map[string]string
	// BlackBox lists patterns of test files that count as black-box tests although they are declared inside their
	// package, because they use only its public API.
	BlackBox []string `yaml:"black-box"`
}

// difference lists tests of a release that are expected to fail against the current code, and gives the reason.
type difference struct {
	Package string
	// Tests are patterns for matchTest. Each must match a failure.
	Tests []string
	// Output must match the failed assertion's message, so that the entry hides no other failure.
	Output *regexp.Regexp
	// Exactly one of Change and Corrects is set. Change is an entry of incompatibleChanges. Corrects describes the
	// wrong result that the tests assert, and that a bug fix has corrected.
	Change, Corrects string
}

// omission names top-level tests that are not run. Without Tests, the package is not even compiled.
type omission struct {
	Package string
	Tests   []string
	Reason  string
}

func parseExpectations(text []byte) (e expectations, err error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(&e); err != nil {
		return e, err
	}
	for _, d := range e.Differences {
		hasOneReason := (d.Change != "") != (d.Corrects != "")
		switch {
		case len(d.Tests) == 0 || d.Output == nil || !hasOneReason:
			return e, fmt.Errorf("%s %s: a difference needs tests, output, and either change or corrects", d.Package, d.Tests)
		case d.Change != "" && !slices.Contains(incompatibleChanges, d.Change):
			return e, fmt.Errorf("unknown change %q: want one of %s", d.Change, strings.Join(incompatibleChanges, ", "))
		}
	}
	for _, o := range e.LeftOut {
		if o.Reason == "" {
			return e, fmt.Errorf("%s %s: give a reason for leaving it out", o.Package, o.Tests)
		}
	}
	return e, nil
}

func (d difference) reason() string {
	if d.Change != "" {
		return "incompatible change " + d.Change
	}
	return "corrects: " + d.Corrects
}

// matchTest reports whether a test or one of its parents matches a pattern of path.Match.
func matchTest(name, pattern string) bool {
	for ; name != "."; name = path.Dir(name) {
		if ok, _ := path.Match(pattern, name); ok { // a malformed pattern is reported as matching nothing
			return true
		}
	}
	return false
}

// matchPackage reports whether a directory matches one of the patterns, such as tm or ./saga/....
func matchPackage(dir string, patterns ...string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		prefix, recursive := strings.CutSuffix(path.Clean(pattern), "...")
		if dir == prefix {
			return true
		}
		return recursive && strings.HasPrefix(dir+"/", prefix)
	})
}
