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

// incompatibleChanges are those of docs/upgrading.md. The list is closed: any other change must keep programs working.
var incompatibleChanges = []string{
	"whole-numbers", "nested-rollback-rules", "null-output", "redirected-post",
	"one-unavailable-type", "grpc-proxy", "mysql-driver", "parked-counter",
	"awaited-calls", "try-context", "registered-driver", "wrapped-deadlock", "hidden-cascade",
}

// expectations is the file releases/COMMIT.yaml.
type expectations struct {
	Differences []difference
	LeftOut     []omission `yaml:"left-out"`
	// Reworded has, for each package, old parts of messages and their present wording, or inputs that a correction
	// has made valid and ones that are still invalid. They are replaced in the tests, whose other assertions thus stay in force.
	Reworded map[string]map[string]string
	// Shared has the present path of each internal package whose state or types the tests share with the product.
	// They get the release's own copy of any other, wherever that has moved since.
	Shared map[string]string
	// BlackBox has patterns of test files that use their package only from outside, although they are declared in it.
	BlackBox []string `yaml:"black-box"`
}

// difference names tests that must fail, and why.
type difference struct {
	Package string
	// Tests are patterns for matchTest. Each must match a failure.
	Tests []string
	// Output must match the failed assertion's message, so that the entry hides no other failure.
	Output *regexp.Regexp
	// Either Change is one of incompatibleChanges, or Corrects is the wrong result that the tests assert.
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
		switch {
		case len(d.Tests) == 0 || d.Output == nil || (d.Change == "") == (d.Corrects == ""):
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
		prefix, below := strings.CutSuffix(path.Clean(pattern), "...")
		return dir == prefix || below && strings.HasPrefix(dir+"/", prefix)
	})
}
