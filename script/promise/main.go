//go:build unix

// Command promise checks Qiao's compatibility promise. It runs the black-box tests, examples and samples of each
// earlier release against the code in the working tree. "make promise" runs it, and CONTRIBUTING.md describes it.
//
// For each release, the command builds a temporary tree that combines the current code with the release's tests
// (tree.go and release.go). It runs the tests (runner.go), and compares their failures with the differences listed in
// releases/COMMIT.yaml (suite.go and expected.go).
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/qiao-tx/qiao/internal/testing/supported"
)

const usage = `Runs each release's own black-box tests, examples and samples against the working tree.
It fails if the results differ from script/promise/releases/COMMIT.yaml. A test that several
releases have unchanged runs once. Two packages compare the last release with the working tree:
test/differential runs generated SQL, and test/commands the commands with --json.

Usage, at the root of a clone with its history:
  go run ./script/promise [flags]

Examples:
  make promise
  make promise PROMISE='--release 684ec48 --package tm,rm/...'
  make promise PROMISE='--package test/commands'
  make integration && make promise PROMISE=--changed-only

Flags:
`

type options struct {
	releases, packages      []string
	jobs                    int
	changedOnly             bool
	compileOnly, keep, json bool
}

func main() {
	var o options
	pflag.StringSliceVar(&o.releases, "release", nil, "only the releases with these `commits`")
	pflag.StringSliceVar(&o.packages, "package", nil, "only these `packages`, such as tm or saga/...")
	pflag.IntVar(&o.jobs, "jobs", runtime.NumCPU()+2, "how many packages run at once")
	pflag.BoolVar(&o.changedOnly, "changed-only", false, "leave out the tests that the working tree has unchanged, which make integration runs")
	pflag.BoolVar(&o.compileOnly, "compile-only", false, "compile the tests without running them")
	pflag.BoolVar(&o.keep, "keep", false, "keep the temporary trees until the next run, to repeat a test there with go test")
	pflag.BoolVar(&o.json, "json", false, "print a line of JSON for each package, then one for each release")
	pflag.Usage = func() { fmt.Fprint(os.Stderr, usage, pflag.CommandLine.FlagUsages()) }
	pflag.Parse()
	log.SetFlags(0)
	if pflag.NArg() > 0 || o.jobs < 1 {
		log.Print("promise: want only flags, and at least one job: see --help")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, o)
	stop()
	if err != nil {
		log.Fatal("promise: ", err)
	}
}

func run(ctx context.Context, o options) error {
	scratch, unlock, err := claimTrees()
	if err != nil {
		return err
	}
	defer unlock()
	if o.keep {
		log.Print("the trees are in ", scratch)
	} else {
		defer os.RemoveAll(scratch)
	}
	releases, err := prepareReleases(ctx, scratch, o)
	if err != nil {
		return err
	}
	qiao, err := currentBinaryPath()
	if err != nil {
		return err
	}
	if !o.compileOnly {
		log.Print("building qiao")
		if _, err := output(command(ctx, ".", "go", "build", "-o", qiao, "./cmd/qiao")); err != nil {
			return err
		}
	}
	// The releases' test helpers read these variables. QIAO_REQUIRE_ALL keeps a test from skipping when a server is
	// missing.
	env := []string{"QIAO_TEST_QIAO=" + qiao, "QIAO_TEST_QIAO_DEMO=" + qiao, "QIAO_REQUIRE_ALL=1", "QIAO_INTEGRATION=1"}
	r := runner{jobs: o.jobs, compileOnly: o.compileOnly, env: env, report: report{w: os.Stdout, json: o.json}}
	r.runAll(ctx, releases)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if slices.ContainsFunc(releases, (*release).failed) {
		return errors.New("results differ from what is expected: CONTRIBUTING.md says what to do")
	}
	return nil
}

// claimTrees returns an empty directory for the releases' trees, and locks it until unlock is called. The path is the
// same in every run, because Go's cache keys contain the directory of a package.
func claimTrees() (dir string, unlock func(), err error) {
	dir, err = filepath.Abs(".cache/promise/trees")
	if err != nil {
		return "", nil, err
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return "", nil, err
	}
	lock, err := os.Create(dir + ".lock")
	if err != nil {
		return "", nil, err
	}
	unlock = func() { _ = lock.Close() } // the file has no content to lose
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		unlock()
		return "", nil, fmt.Errorf("lock %s (wait for the other make promise in this clone to end): %w", dir, err)
	}
	if err := os.RemoveAll(dir); err != nil {
		unlock()
		return "", nil, err
	}
	return dir, unlock, nil
}

// prepareReleases builds the tree of each selected release below scratch, and returns the releases newest first.
func prepareReleases(ctx context.Context, scratch string, o options) (releases []*release, err error) {
	known, err := supported.Releases(".")
	if err != nil {
		return nil, fmt.Errorf("run this at the root of the repository: %w", err)
	}
	for _, commit := range o.releases {
		if !slices.Contains(known, commit) {
			return nil, fmt.Errorf("unknown release %q: want %s", commit, strings.Join(known, " or "))
		}
	}
	if err := sortReleases(ctx, known); err != nil {
		return nil, fmt.Errorf("find the releases in the history (a shallow clone needs git fetch --unshallow): %w", err)
	}
	unmatched := slices.Clone(o.packages)
	for _, commit := range known {
		if len(o.releases) > 0 && !slices.Contains(o.releases, commit) {
			continue
		}
		r := &release{Commit: commit}
		if commit == known[0] { // only the newest release is compared with the working tree
			r.Suites = comparisonSuites(commit)
		}
		if err := r.checkOut(ctx, filepath.Join(scratch, commit), o.packages); err != nil {
			return nil, fmt.Errorf("release %s: %w", commit, err)
		}
		for _, s := range r.Suites {
			unmatched = slices.DeleteFunc(unmatched, func(pattern string) bool { return matchPackage(s.Package, pattern) })
		}
		releases = append(releases, r)
	}
	if len(unmatched) > 0 {
		return nil, fmt.Errorf("%s has no black-box tests: name a sample or a package of docs/packages.md", unmatched[0])
	}
	return releases, leaveOutDuplicates(releases, o.changedOnly)
}
