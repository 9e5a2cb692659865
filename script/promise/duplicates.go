//go:build unix

package main

import (
	"path/filepath"
	"slices"
	"strings"
)

// The command promise runs the tests of every earlier release against the current
// code. A suite is the tests of one package of one release. Most tests are the same
// in several releases, and this file avoids repeating them. Two tests are the same
// if they have the same fingerprint, a hash of the test's source and of the helpers
// that it uses.

// leaveOutDuplicates removes a test from its suite if a later release has the same test unchanged, so that the test
// runs only once. With changedOnly, it also removes the tests that are unchanged in the working tree. Removed tests are
// still compiled. releases must be sorted newest first.
func leaveOutDuplicates(releases []*release, changedOnly bool) error {
	type test struct {
		dir string
		fingerprint
	}
	// reasons holds the tests that are already covered elsewhere, each with the reason for leaving out its duplicates.
	reasons := map[test]string{}
	for _, r := range releases {
		for _, s := range r.Suites {
			// A sample's tests are never duplicates, because they test that release's own copy of the sample.
			if s.omitted || s.isComparison() || matchPackage(s.Package, "samples/...") {
				continue
			}
			if changedOnly {
				current, err := fingerprints(s.Package)
				if err != nil {
					return err
				}
				for _, f := range current {
					reasons[test{s.Package, f}] = "unchanged in the working tree"
				}
			}
			fingerprintByTest, err := fingerprints(filepath.Join(s.tree, s.Package))
			if err != nil {
				return err
			}
			var kept []string
			for _, name := range s.tests {
				f, hasFingerprint := fingerprintByTest[name]
				// Always keep a test that has no fingerprint, because it reads files
				// that may differ. Also keep a test that is listed as expected to
				// fail, because its suite checks that the failure occurs.
				if !hasFingerprint || s.hasDifference(name) {
					kept = append(kept, name)
					continue
				}
				key := test{s.Package, f}
				if reason := reasons[key]; reason != "" {
					s.LeftOut = append(s.LeftOut, note{name, reason})
					continue
				}
				kept = append(kept, name)
				reasons[key] = "unchanged in " + r.Commit
			}
			s.tests = kept
		}
	}
	return nil
}

// hasDifference reports whether a difference, that is, an expected failure, is
// listed for a top-level test or one of its subtests.
func (s *suite) hasDifference(test string) bool {
	return slices.ContainsFunc(s.differences, func(d difference) bool {
		return slices.ContainsFunc(d.Tests, func(pattern string) bool {
			topLevel, _, _ := strings.Cut(pattern, "/")
			return matchTest(test, topLevel)
		})
	})
}
