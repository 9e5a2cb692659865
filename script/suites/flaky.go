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

// testFlaky implements make flaky. It runs tests repeatedly with GOMAXPROCS set to 1 and to 4, while other processes
// compete for the CPUs. This produces goroutine interleavings that never occur on an idle machine.
func testFlaky(ctx context.Context, r *report, args []string) error {
	flags := flag.NewFlagSet("flaky", flag.ContinueOnError)
	base := flags.String("base", "main", "test the packages that differ from this `revision`")
	chosen := flags.String("packages", "", "the `directories` of packages to test instead, with spaces between them; ./... is the whole tree")
	count := flags.Int("count", 10, "how often each test runs with each number of processors")
	only := flags.String("run", "", "the tests to run, as go test's `-run`")
	if err := flags.Parse(args); err != nil {
		return err
	}
	dirs := strings.Fields(*chosen)
	if len(dirs) == 0 {
		var err error
		dirs, err = changedPackages(ctx, *base)
		if err != nil {
			return err
		}
	}
	invocations, err := testsIn(ctx, r, dirs)
	if err != nil {
		return err
	}
	environment, err := prepare(ctx, r, startServers)
	if err != nil {
		return err
	}
	stopBurners, err := keepBusy(ctx)
	if err != nil {
		return err
	}
	defer stopBurners()
	for _, t := range invocations {
		t.environment, t.count = environment, *count
		t.flags = append(slices.Clone(t.flags), "-cpu=1,4")
		// Running packages in parallel also reveals interference through the servers that they share.
		// Each test runs count times with each of the two numbers of CPUs, so the
		// timeout grows by 2*count.
		t.runFlags = []string{"-vet=off", fmt.Sprint("-timeout=", time.Duration(2**count)*packageTimeout), fmt.Sprint("-p=", runtime.NumCPU())}
		if *only != "" {
			t.runFlags = append(t.runFlags, "-run="+*only)
		}
		t.run(ctx, r)
	}
	return nil
}

// testsIn plans the go test invocations for dirs, one per module. The root module gets a second invocation for the
// packages that do not need the race detector.
func testsIn(ctx context.Context, r *report, dirs []string) (all []invocation, err error) {
	modules, err := findModules()
	if err != nil {
		return nil, err
	}
	patterns := byModule(r, modules, dirs)
	race := raceDetector(ctx, r)
	for _, m := range slices.Sorted(maps.Keys(patterns)) {
		packages, err := goList(ctx, append([]string{"-C", m}, patterns[m]...)...)
		if err != nil {
			return nil, err
		}
		with := packages
		if m == "." {
			var without []string
			without, with = splitSequential(packages)
			all = append(all, invocation{module: m, packages: without})
		}
		all = append(all, invocation{module: m, packages: slowestFirst(with), flags: testenv.RaceFlags(m, race)})
	}
	return slices.DeleteFunc(all, func(t invocation) bool { return len(t.packages) == 0 }), nil
}

// byModule groups dirs by module, and returns the package patterns to pass to the go command in each module. It skips
// directories in neighbourModules, and notes them in the report.
func byModule(r *report, modules, dirs []string) map[string][]string {
	patterns := map[string][]string{}
	for _, dir := range dirs {
		if inNeighbourModule(path.Clean(dir)) {
			r.notRun("NOT RUN: the tests in " + dir + ": make neighbours runs them")
			continue
		}
		for m, pattern := range patternsOf(modules, dir) {
			patterns[m] = append(patterns[m], pattern)
		}
	}
	return patterns
}

// patternsOf returns the package pattern to pass to go test in each module that dir covers. If dir ends with "/...", it
// also covers the modules nested below it.
func patternsOf(modules []string, dir string) map[string]string {
	above, recursive := strings.CutSuffix("./"+path.Clean(dir), "/...")
	above = path.Clean(above)
	m, below := moduleOf(modules, above)
	if !recursive {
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

// changedPackages returns the directories of the packages in which a file differs from the revision base.
func changedPackages(ctx context.Context, base string) (dirs []string, err error) {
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

// packageOf returns the package whose tests are assumed to read file: the nearest enclosing directory that has tests
// and is not under testdata. The root of the tree is not considered. It returns "" if there is no such directory.
func packageOf(file string) string {
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		tests, _ := filepath.Glob(filepath.Join(dir, "*_test.go")) // the pattern is well formed
		if len(tests) > 0 && !isFixture(dir) {
			return dir
		}
	}
	return ""
}

// moduleOf splits dir into the directory of its module and a path relative to that module, in the form that go test
// expects. For example, "client/dubbo/internal" becomes "client/dubbo" and "./internal".
func moduleOf(modules []string, dir string) (module, below string) {
	for _, m := range modules[1:] {
		if rest, inside := strings.CutPrefix(dir+"/", m+"/"); inside && len(m) > len(module) {
			module = m
			below = "./" + strings.TrimSuffix(rest, "/")
		}
	}
	if module == "" {
		return ".", "./" + dir
	}
	return module, below
}

// burnVerb is the hidden subcommand with which keepBusy starts copies of this program.
const burnVerb = "burn"

// keepBusy starts one CPU-bound process per CPU. The processes run until stop is called.
func keepBusy(ctx context.Context) (stop func(), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	var burners []*exec.Cmd
	stop = func() {
		for _, cmd := range burners {
			_ = cmd.Cancel() // fails only if the process has exited
			_ = cmd.Wait()
		}
	}
	for range runtime.NumCPU() {
		cmd, err := command(ctx, []string{"GOMAXPROCS=1"}, self, burnVerb)
		if err != nil {
			stop()
			return nil, err
		}
		if err := cmd.Start(); err != nil {
			stop()
			return nil, err
		}
		burners = append(burners, cmd)
	}
	return stop, nil
}

// burn keeps one CPU busy forever. It is the body of the processes that keepBusy starts.
func burn() {
	for block := make([]byte, 1<<10); ; {
		sum := sha256.Sum256(block)
		copy(block, sum[:])
	}
}
