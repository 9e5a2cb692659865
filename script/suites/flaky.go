//go:build unix

package main

import (
	"context"
	"crypto/sha256"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// testAgain is make flaky. With one processor and with four, and while others want the
// processors too, goroutines meet in orders that an idle machine never shows.
func testAgain(ctx context.Context, r *report, args []string) error {
	flags := flag.NewFlagSet("flaky", flag.ContinueOnError)
	base := flags.String("base", "main", "the `revision` whose difference to the files here says which packages are tested")
	chosen := flags.String("packages", "", "the `directories` of packages to test instead, with spaces between them; ./... is the whole tree")
	count := flags.Int("count", 10, "how often each test runs with each number of processors")
	only := flags.String("run", "", "the tests to run, as go test's `-run`")
	if err := flags.Parse(args); err != nil {
		return err
	}
	dirs := strings.Fields(*chosen)
	if len(dirs) == 0 {
		var err error
		if dirs, err = changed(ctx, *base); err != nil {
			return err
		}
	}
	all, err := testsIn(ctx, r, dirs)
	if err != nil {
		return err
	}
	environment, err := prepare(ctx, r, startServers)
	if err != nil {
		return err
	}
	rest, err := keepBusy(ctx)
	if err != nil {
		return err
	}
	defer rest()
	for _, t := range all {
		t.environment, t.count = environment, *count
		t.flags = append(slices.Clone(t.flags), "-cpu=1,4")
		// Packages that run side by side also show what they do to the servers that they share.
		t.speed = []string{"-vet=off", fmt.Sprint("-timeout=", time.Duration(2**count)*longestRun), fmt.Sprint("-p=", runtime.NumCPU())}
		if *only != "" {
			t.speed = append(t.speed, "-run="+*only)
		}
		t.run(ctx, r)
	}
	return nil
}

// testsIn returns a run of go test for each module that the directories are in, and one for what needs no race detector.
func testsIn(ctx context.Context, r *report, dirs []string) (all []tests, err error) {
	modules, err := findModules()
	if err != nil {
		return nil, err
	}
	patterns := byModule(r, modules, dirs)
	race := raceDetector(r)
	for _, m := range slices.Sorted(maps.Keys(patterns)) {
		packages, err := list(ctx, append([]string{"-C", m}, patterns[m]...)...)
		if err != nil {
			return nil, err
		}
		with := packages
		if m == "." {
			var without []string
			without, with = divide(packages)
			all = append(all, tests{module: m, packages: without})
		}
		all = append(all, tests{module: m, packages: longestFirst(with), flags: testenv.RaceFlags(m, race)})
	}
	return slices.DeleteFunc(all, func(t tests) bool { return len(t.packages) == 0 }), nil
}

// byModule returns what go is to be given in each module for the directories. It reports those that it leaves out.
func byModule(r *report, modules, dirs []string) map[string][]string {
	patterns := map[string][]string{}
	for _, dir := range dirs {
		if isOfNeighbours(path.Clean(dir)) {
			r.notRun("NOT RUN: the tests in " + dir + ": make neighbours runs them")
			continue
		}
		for m, pattern := range patternsOf(modules, dir) {
			patterns[m] = append(patterns[m], pattern)
		}
	}
	return patterns
}

// patternsOf returns what go test is to be given in each module for a directory, which may end with /... as its patterns do.
func patternsOf(modules []string, dir string) map[string]string {
	above, all := strings.CutSuffix("./"+path.Clean(dir), "/...")
	above = path.Clean(above)
	m, below := moduleOf(modules, above)
	if !all {
		return map[string]string{m: below}
	}
	patterns := map[string]string{m: "./" + path.Join(below, "...")}
	for _, other := range modules[1:] {
		if above == "." || strings.HasPrefix(other, above+"/") {
			patterns[other] = "./..."
		}
	}
	return patterns
}

// changed returns the directories of packages in which a file differs from the revision's.
func changed(ctx context.Context, base string) (dirs []string, err error) {
	files, err := changedFiles(ctx, base)
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		if dir := packageOf(file); dir != "" && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	if len(dirs) == 0 {
		return nil, fmt.Errorf("no package differs from %s: name another revision (make flaky BASE=…) or packages (make flaky PACKAGES='./saga ./tm')", base)
	}
	return dirs, nil
}

// packageOf is the directory of the package whose tests read the file: its own, or the
// nearest above it that has tests. It is empty when there is none.
func packageOf(file string) string {
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		tests, _ := filepath.Glob(filepath.Join(dir, "*_test.go")) // the pattern is well formed
		if len(tests) > 0 && !isFixture(dir) {
			return dir
		}
	}
	return ""
}

// moduleOf splits a directory into its module's and what is below it, as go test wants it.
func moduleOf(modules []string, dir string) (module, below string) {
	for _, m := range modules[1:] {
		if rest, inside := strings.CutPrefix(dir+"/", m+"/"); inside && len(m) > len(module) {
			module, below = m, "./"+strings.TrimSuffix(rest, "/")
		}
	}
	if module == "" {
		return ".", "./" + dir
	}
	return module, below
}

const burnVerb = "burn"

// keepBusy starts a process for each processor that does nothing but compute, until stop.
func keepBusy(ctx context.Context) (stop func(), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	var all []*exec.Cmd
	stop = func() {
		for _, cmd := range all {
			_ = cmd.Cancel() // fails only when it has ended
			_ = cmd.Wait()
		}
	}
	for range runtime.NumCPU() {
		cmd, err := command(ctx, []string{"GOMAXPROCS=1"}, self, burnVerb)
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			stop()
			return nil, err
		}
		all = append(all, cmd)
	}
	return stop, nil
}

// burn is what those processes do.
func burn() {
	for block := make([]byte, 1<<10); ; {
		sum := sha256.Sum256(block)
		copy(block, sum[:])
	}
}
