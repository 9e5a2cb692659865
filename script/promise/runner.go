//go:build unix

package main

import (
	"context"
	"log"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// sampleWithGeneratedCode is the sample whose generated code is not committed, so go generate must run before its tests.
const sampleWithGeneratedCode = "samples/orms/withent"

// runner runs suites with the go command. A suite is the tests of one package of an
// earlier release, which run against the current code.
type runner struct {
	jobs        int
	compileOnly bool
	env         []string
	report      report
}

// runAll runs the suites of all releases and reports their results.
func (r runner) runAll(ctx context.Context, releases []*release) {
	var suites []*suite
	for _, release := range releases {
		suites = append(suites, release.Suites...)
	}
	suites = slices.DeleteFunc(suites, func(s *suite) bool { return s.omitted })
	// Start the largest suites first, so that no long suite is left running alone at the end.
	slices.SortStableFunc(suites, func(a, b *suite) int { return len(b.tests) - len(a.tests) })
	log.Printf("checking %d packages, %d at a time", len(suites), r.jobs)
	// Move the suite that must run alone to the end.
	if i := slices.IndexFunc(suites, func(s *suite) bool { return s.runsAlone }); i >= 0 {
		suites = slices.Concat(suites[:i], suites[i+1:], suites[i:i+1])
	}

	var printMu sync.Mutex // also guards done
	done := 0
	var group errgroup.Group
	group.SetLimit(r.jobs)
	for _, s := range suites {
		if s.runsAlone {
			_ = group.Wait()
		}
		group.Go(func() error {
			start := time.Now()
			if err := r.run(ctx, s); err != nil {
				s.Problems = append(s.Problems, note{Text: err.Error()})
			}
			s.Seconds = time.Since(start).Round(time.Second).Seconds()
			printMu.Lock()
			defer printMu.Unlock()
			done++
			if ctx.Err() == nil {
				log.Printf("[%d/%d] %s %s: %s (%.0f s)", done, len(suites), s.Commit, s.Package, summary(s), s.Seconds)
				r.report.printSuite(s)
			}
			return nil
		})
	}
	_ = group.Wait() // errors are recorded in each suite's Problems
	if ctx.Err() == nil {
		for _, release := range releases {
			r.report.printRelease(release)
		}
	}
}

// run runs one suite and records its results in s. It only compiles the package if there are no tests to run.
func (r runner) run(ctx context.Context, s *suite) error {
	goCommand := func(args ...string) ([]byte, error) {
		cmd := command(ctx, filepath.Join(s.tree, s.Package), "go", args...)
		cmd.Env = append(cmd.Env, r.env...)
		return output(cmd)
	}
	if s.Package == sampleWithGeneratedCode {
		if _, err := goCommand("generate"); err != nil {
			return err
		}
	}
	if r.compileOnly || len(s.tests) == 0 {
		_, err := goCommand("list", "-test", "-export") // compiles without linking
		return err
	}
	s.check(func(tests []string) results {
		runFlag := "-run=^(" + strings.Join(tests, "|") + ")$"
		args := append([]string{"test", "-json", "-vet=off", "-count=1", "-timeout=30m", runFlag}, s.args...)
		events, exitErr := goCommand(args...)
		return parseResults(events, exitErr)
	})
	return nil
}
