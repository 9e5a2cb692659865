//go:build unix

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// testChanged implements make changed: it lints and tests the packages that a diff can affect.
//
// The packages nearest to the change are tested first, because most mistakes show up there. The remaining packages take
// much longer if a widely imported package has changed, so they are tested only if nothing has failed so far.
func testChanged(ctx context.Context, r *report, args []string) error {
	flags := flag.NewFlagSet("changed", flag.ContinueOnError)
	base := flags.String("base", "main", "the `revision` with which the files here are compared")
	near := flags.Bool("near", false, "test only the changed packages, and their importers in the same top-level directory")
	dryRun := flags.Bool("dry-run", false, "only print what would run")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("want only flags, got %q", flags.Args())
	}
	files, err := changedFiles(ctx, *base)
	if err != nil {
		return err
	}
	if len(files) == 0 {
		return fmt.Errorf("no file differs from %s: name another revision (make changed BASE=HEAD~1)", *base)
	}
	modules, err := findModules()
	if err != nil {
		return err
	}
	packages, err := readDependencies()
	if err != nil {
		return err
	}
	// The selection sorts the packages into sets. near contains or directly imports
	// the changed code, dependent is affected less directly, and unknown may read
	// any file. pageTests are single tests that read a changed Markdown page.
	s := selectAffected(packages, files)
	fmt.Print(s)
	s.reportGaps(r)
	if *dryRun {
		r.notRun("NOT RUN: all checks and tests, because of -dry-run")
		return nil
	}

	var checks sync.WaitGroup
	defer checks.Wait()
	checks.Go(func() { check(ctx, r, byModule(r, modules, s.lint.sorted())) })
	environment, err := prepare(ctx, r, startServers)
	if err != nil {
		return err
	}
	testDirs(ctx, r, modules, s.near.sorted(), invocation{environment: environment})
	for _, dir := range slices.Sorted(maps.Keys(s.pageTests)) {
		only := "-run=^(" + strings.Join(s.pageTests[dir], "|") + ")$"
		testDirs(ctx, r, modules, []string{dir}, invocation{environment: environment, runFlags: []string{only}})
	}
	checks.Wait()
	rest := slices.Concat(s.dependent.sorted(), s.unknown.sorted())
	switch {
	case *near:
		r.notRunOf("NOT RUN: the other tests of %s, because of -near", rest)
	case r.hasFailed():
		r.notRunOf("NOT RUN: the other tests of %s, because of the failures above", rest)
	default:
		testDirs(ctx, r, modules, s.dependent.sorted(), invocation{environment: environment})
		testDirs(ctx, r, modules, s.unknown.sorted(), invocation{environment: withoutIntegration(environment)})
	}
	return nil
}

// reportGaps adds to the summary the tests and checks that make changed skips, so that a passing run is not mistaken
// for a complete one.
func (s selection) reportGaps(r *report) {
	r.notRun("NOT RUN: the race detector: make integration runs it")
	r.notRunOf("NOT RUN: the integration tests of %s, which may read or build any file: make integration runs them", s.unknown.sorted())
	r.notRunOf("NOT RUN: the tests of %s, except those in a file that names a changed page", slices.Sorted(maps.Keys(s.pageTests)))
	r.notRunOf("NOT CHECKED: %s: no test is known to read that, so try the change by hand", s.unmapped.sorted())
}

// testDirs runs the tests of the packages in dirs, one module at a time.
func testDirs(ctx context.Context, r *report, modules, dirs []string, t invocation) {
	patterns := byModule(r, modules, dirs)
	for _, m := range slices.Sorted(maps.Keys(patterns)) {
		t.module = m
		t.packages = patterns[m]
		testInParallel(ctx, r, t, 2) // two more packages at a time than there are CPUs
	}
}

// withoutIntegration returns a copy of environment in which integration tests are disabled.
func withoutIntegration(environment []string) []string {
	environment = slices.DeleteFunc(slices.Clone(environment), func(variable string) bool { return variable == enableIntegration })
	return append(environment, testenv.IntegrationVariable+"=")
}

// changedFiles returns the files that differ from the merge base of HEAD and base, including uncommitted changes and
// untracked files. A renamed file is listed under both its old and its new name.
func changedFiles(ctx context.Context, base string) ([]string, error) {
	fork, err := git(ctx, "merge-base", base, "HEAD")
	if err != nil {
		return nil, err
	}
	differ, err := git(ctx, "diff", "-z", "--name-only", "--no-renames", strings.TrimSpace(fork), "--")
	if err != nil {
		return nil, err
	}
	added, err := git(ctx, "ls-files", "-z", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}
	return strings.FieldsFunc(differ+added, func(c rune) bool { return c == 0 }), nil
}

func git(ctx context.Context, args ...string) (string, error) {
	text, err := exec.CommandContext(ctx, "git", args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("git %s: %w\n%s", strings.Join(args, " "), err, exit.Stderr)
	}
	return string(text), err
}
