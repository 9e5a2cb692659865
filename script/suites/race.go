//go:build unix

package main

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/script/tidy"
)

// peripheral lists the directories of the root module that make integration tests without the race detector; make race
// still covers them. They contain tools, samples, and tests that either drive other processes or exercise code that the
// core packages' tests already run under the race detector.
var peripheral = []string{
	"cmd", "saga/internal/sim", "samples", "script", "server/console", "test/coexist", "test/commands", "test/differential",
	"test/failover", "test/javaclient", "test/javatc", "test/sagacost", "test/schedules", "test/settings", "test/sharding", "test/tenants", "test/upgrade",
}

// splitCore splits packages into the core, which make integration tests with the race detector, and the rest. A
// package belongs to the core if it is neither sequential nor peripheral.
func splitCore(packages []string) (rest, core []string) {
	rest, concurrent := splitSequential(packages)
	for _, pkg := range concurrent {
		if isBelow(shortName(pkg), peripheral) {
			rest = append(rest, pkg)
		} else {
			core = append(core, pkg)
		}
	}
	return rest, core
}

// raceDetector returns the -race flag if the race detector can work on this machine. Otherwise it notes the reason in
// the report and returns nil.
func raceDetector(ctx context.Context, r *report) []string {
	// The go command knows the supported platforms, and which of them need a C compiler. macOS does not.
	if text, err := combinedOutput(ctx, "go", "build", "-race", "runtime/race"); err != nil {
		r.notRun("NOT RUN: the race detector, which on Linux needs a C compiler (apt-get install gcc libc6-dev): " + strings.TrimSpace(text))
		return nil
	}
	return []string{"-race"}
}

// withRaceExemptions appends, if flags contains -race, the compiler flags that exempt some third-party libraries from
// race instrumentation.
func withRaceExemptions(flags []string) []string {
	if slices.Contains(flags, "-race") {
		return slices.Concat(flags, testenv.Unwatched)
	}
	return flags
}

// sequential records whether a package and its tests start no goroutines. The race
// detector can find nothing in such a package, and only makes its tests several
// times slower. A package that is not listed here counts as sequential if
// script/tidy marks it as pure, which forbids goroutines.
var sequential = map[string]bool{
	"test/history":                false, // its tests run concurrent transactions
	"datasource/internal/counter": false, // likewise
	"script/tidy":                 true, "protocol/codectest": true, "protocol/wiretext": true, "server/sim": true,
	"storage/quorum": true, "storage/journal": true,
}

// splitSequential splits packages into the sequential packages, to be tested without the race detector, and the
// concurrent packages, to be tested with it.
func splitSequential(packages []string) (withoutRace, withRace []string) {
	isSequential := map[string]bool{}
	for _, row := range tidy.Packages() {
		isSequential[row.Path] = row.Pure
	}
	maps.Copy(isSequential, sequential)
	for _, pkg := range packages {
		if isSequential[shortName(pkg)] {
			withoutRace = append(withoutRace, pkg)
		} else {
			withRace = append(withRace, pkg)
		}
	}
	return withoutRace, withRace
}
