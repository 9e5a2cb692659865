//go:build unix

package main

import (
	"maps"
	"os/exec"
	"runtime"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/script/tidy"
)

// peripheral are the directories of the root module that only make race tests with the race detector. They have tools, samples,
// and tests that drive other processes or repeat what the tests of the core do under it.
var peripheral = []string{
	"cmd", "saga/internal/sim", "samples", "script", "server/console", "test/coexist", "test/compat", "test/differential", "test/failover",
	"test/javaclient", "test/javatc", "test/sagacost", "test/schedules", "test/sharding", "test/sidebyside", "test/tenants", "test/upgrade",
}

func isPeripheral(pkg string) bool {
	return slices.ContainsFunc(peripheral, func(dir string) bool { return strings.HasPrefix(shortName(pkg)+"/", dir+"/") })
}

// divideCore separates the concurrent core from the sequential and the peripheral packages.
func divideCore(packages []string) (rest, core []string) {
	rest, concurrent := divide(packages)
	for _, pkg := range concurrent {
		if isPeripheral(pkg) {
			rest = append(rest, pkg)
		} else {
			core = append(core, pkg)
		}
	}
	return rest, core
}

// raceDetector is the flag of the race detector, where it can work.
func raceDetector(r *report) []string {
	compiler, err := exec.Command("go", "env", "CC").Output()
	if err == nil && runtime.GOOS == "linux" {
		name, _, _ := strings.Cut(strings.TrimSpace(string(compiler)), " ")
		if _, err = exec.LookPath(name); err == nil {
			return []string{"-race"}
		}
	}
	r.notRun("NOT RUN: the race detector: it needs Linux and a C compiler (apt-get install gcc libc6-dev)")
	return nil
}

// withLibraries adds to the flag of the race detector, if it is there, which libraries go without.
func withLibraries(flags []string) []string {
	if slices.Contains(flags, "-race") {
		return slices.Concat(flags, testenv.Unwatched)
	}
	return flags
}

// sequential reports whether a package and its tests start no goroutine, so that the race
// detector has nothing to find there and only makes them several times slower. What is not
// here starts none if its package is pure.
var sequential = map[string]bool{
	"test/history":                false, // its tests run transactions at the same time
	"datasource/internal/counter": false, // likewise
	"script/tidy":                 true, "protocol/codectest": true, "protocol/wiretext": true, "server/sim": true,
	"storage/quorum": true, "storage/journal": true,
}

// divide separates the sequential packages from those for the race detector.
func divide(packages []string) (without, with []string) {
	alone := map[string]bool{}
	for _, row := range tidy.Packages() {
		alone[row.Path] = row.Pure
	}
	maps.Copy(alone, sequential)
	for _, pkg := range packages {
		if alone[shortName(pkg)] {
			without = append(without, pkg)
		} else {
			with = append(with, pkg)
		}
	}
	return without, with
}
