//go:build unix

package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
)

// testAll implements make integration.
func testAll(ctx context.Context, r *report, args []string) error {
	r.notRun("NOT RUN: the race detector in the other modules and in " + strings.Join(peripheral, ", ") + ": make race runs it")
	return testInPhases(ctx, r, args, scope{race: raceDetector(ctx, r)})
}

// testInPhases lints the packages in dirs, or the whole tree if dirs is empty, and runs their tests that are in the
// scope.
//
// Tests with real servers have timeouts, and fail if compilers and linters keep the CPU from them. So the first phase
// compiles, links, lints, and runs the tests that do not depend on time. The second phase only runs the remaining tests.
func testInPhases(ctx context.Context, r *report, dirs []string, s scope) error {
	if len(dirs) == 0 {
		dirs = []string{"./..."}
	} else {
		r.notRunOf("NOT RUN: the checks and tests outside of %s", dirs)
	}
	reportPrivileges(r, os.Geteuid())
	modules, err := findModules()
	if err != nil {
		return err
	}
	patterns := byModule(r, modules, dirs)
	environment, err := prepare(ctx, r, startServers)
	if err != nil {
		return err
	}
	suites, err := findSuites(ctx, r, patterns, s, environment)
	if err != nil {
		return err
	}
	runPhases(ctx, r, suites, func() { check(ctx, r, patterns) })
	return nil
}

// runPhases runs the suites, and calls lint during the first phase.
func runPhases(ctx context.Context, r *report, suites []suite, lint func()) {
	defer os.RemoveAll(binariesDir()) // they take gigabytes
	plain, others := partition(suites, func(s suite) bool { return s.plain })
	r.phase("compile, link, lint, and run the tests that do not depend on time", func() {
		// Compile before anything else, or concurrent go commands would each compile the packages that they share.
		for _, t := range merge(suites) {
			args := []string{"go", "-C", t.module, "list", "-export", "-test", "-buildvcs=false", "-f", `{{""}}`}
			name := strings.Join(slices.Concat([]string{"compile"}, t.flags, []string{"(" + t.module + ")"}), " ")
			r.commandStep(ctx, name, slices.Concat(args, withRaceExemptions(t.flags), t.packages)...)
		}
		for _, t := range merge(plain) {
			testInParallel(ctx, r, t, 2)
		}
		var linting sync.WaitGroup
		linting.Go(lint)
		forEach(ctx, others, runtime.NumCPU(), func(s suite) { s.runUntimed(ctx, r) })
		linting.Wait()
	})
	alone, together := partition(others, func(s suite) bool { return isBelow(s.dir, exclusivePackages) })
	r.phase("run the tests that depend on time", func() {
		// These tests spend much of their time waiting, so more of them run than there are CPUs.
		forEach(ctx, together, runtime.NumCPU()+2, func(s suite) { s.runTimed(ctx, r) })
		forEach(ctx, alone, 1, func(s suite) { s.runTimed(ctx, r) })
	})
}

// merge returns one invocation for all suites that have the same module and flags.
func merge(suites []suite) (merged []invocation) {
	groups := map[string]invocation{}
	for _, s := range suites {
		t := s.whole
		key := fmt.Sprint(t.module, len(t.flags), t.flags)
		t.packages = slices.Concat(groups[key].packages, t.packages)
		groups[key] = t
	}
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		merged = append(merged, groups[key])
	}
	return merged
}

func partition(suites []suite, match func(suite) bool) (matching, rest []suite) {
	for _, s := range suites {
		if match(s) {
			matching = append(matching, s)
		} else {
			rest = append(rest, s)
		}
	}
	return matching, rest
}

// forEach calls run for the suites in their order, with at most limit calls at a time, until ctx is cancelled.
func forEach(ctx context.Context, suites []suite, limit int, run func(suite)) {
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, limit)
	for _, s := range suites {
		slots <- struct{}{}
		if ctx.Err() != nil {
			return
		}
		running.Go(func() {
			run(s)
			<-slots
		})
	}
}
