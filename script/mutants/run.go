package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// suiteTimeout limits one run of one suite. The suites take seconds, or minutes on a busy machine. A mutant that makes
// its suite hang gets no verdict, because no assertion has detected it.
const suiteTimeout = 10 * time.Minute

// builder builds and runs test suites, with and without mutants.
type builder struct {
	root string // root directory of the module
	dir  string // temporary directory for mutated sources and test binaries
	// originals maps the path of each unmutated test binary to a function that builds it once.
	originals sync.Map
}

// verdict is the result of testing one mutant.
type verdict struct {
	caught bool
	// detail names the failure that caught the mutant, or says why it was not caught.
	detail string
	took   time.Duration
}

// testMutant builds the suite with the mutant and runs it. An error means that there is no verdict: the mutant does not apply
// or does not compile, or the suite's result cannot be trusted.
func (b *builder) testMutant(ctx context.Context, number int, m *mutant) (verdict, error) {
	began := time.Now()
	source, err := m.mutatedSource(b.root)
	if err != nil {
		return verdict{}, err
	}
	base := filepath.Join(b.dir, strconv.Itoa(number))
	overlay, err := json.Marshal(map[string]map[string]string{
		"Replace": {filepath.Join(b.root, filepath.FromSlash(m.file)): base + ".go"},
	})
	if err != nil {
		return verdict{}, err
	}
	if err := errors.Join(
		os.WriteFile(base+".go", []byte(source), 0o600),
		os.WriteFile(base+".json", overlay, 0o600),
	); err != nil {
		return verdict{}, err
	}
	defer os.Remove(base + ".test")
	if err := b.build(ctx, base+".test", m.suite[0], "-overlay", base+".json"); err != nil {
		return verdict{}, fmt.Errorf("mutant %q: %w", m.name, err)
	}

	runMutated := func(suite []string) (string, error) { return b.run(ctx, base+".test", suite) }
	runOriginal := func(suite []string) (string, error) { return b.runOriginal(ctx, suite) }
	v, err := judge(m.suite, runMutated, runOriginal)
	if err != nil {
		return verdict{}, fmt.Errorf("mutant %q: %w", m.name, err)
	}
	v.took = time.Since(began)
	return v, nil
}

// suiteRunner runs a suite. It returns the suite's output if the suite failed, and "" if it passed.
type suiteRunner func(suite []string) (string, error)

// judge decides whether a suite catches a mutant. The suite must fail with the mutant, then pass without it, and then
// fail with it again. This rules out a suite that always fails, or that fails because the machine is busy.
func judge(suite []string, mutated, original suiteRunner) (verdict, error) {
	output, err := mutated(suite)
	if err != nil {
		return verdict{detail: "NOT CAUGHT"}, err
	}
	if output == "" {
		return verdict{detail: "NOT CAUGHT"}, nil
	}
	// If a simulator has failed, repeat only its failing seed.
	if m := replayLine.FindStringSubmatch(output); m != nil {
		suite = append(slices.Clone(suite), "-seed", m[1])
	}

	originalOutput, err := original(suite)
	if err != nil {
		return verdict{}, err
	}
	if originalOutput != "" {
		return verdict{}, fmt.Errorf("%s fails without a mutant:\n%s", strings.Join(suite, " "), originalOutput)
	}

	unconfirmed := verdict{detail: "NOT CAUGHT: only the first of two runs failed, at " + firstFailure(output)}
	secondOutput, err := mutated(suite)
	if err != nil {
		return unconfirmed, err
	}
	if secondOutput == "" {
		return unconfirmed, nil
	}
	return verdict{caught: true, detail: firstFailure(output)}, nil
}

// runOriginal runs a suite without a mutant. Each package is built once.
func (b *builder) runOriginal(ctx context.Context, suite []string) (string, error) {
	binary := filepath.Join(b.dir, url.PathEscape(suite[0])+".test")
	cached, _ := b.originals.LoadOrStore(binary, sync.OnceValue(func() error { return b.build(ctx, binary, suite[0]) }))
	buildOnce := cached.(func() error)
	if err := buildOnce(); err != nil {
		return "", err
	}
	return b.run(ctx, binary, suite)
}

// build compiles the tests of the package pkg to the file binary.
func (b *builder) build(ctx context.Context, binary, pkg string, flags ...string) error {
	build := exec.CommandContext(ctx, "go", slices.Concat([]string{"test", "-c", "-vet=off", "-ldflags=-s -w", "-o", binary}, flags, []string{pkg})...)
	build.Dir = b.root
	if output, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", pkg, err, output)
	}
	return nil
}

// run runs a suite's test binary. Like a suiteRunner, it returns the output if the
// suite failed, and "" if it passed.
func (b *builder) run(ctx context.Context, binary string, suite []string) (string, error) {
	args := []string{"-test.failfast", "-test.timeout", suiteTimeout.String()}
	for _, a := range suite[1:] {
		if a == "-run" {
			a = "-test.run"
		}
		args = append(args, a)
	}
	test := exec.CommandContext(ctx, binary, args...)
	test.Dir = filepath.Join(b.root, filepath.FromSlash(suite[0]))
	output, err := test.CombinedOutput()
	var exitErr *exec.ExitError
	if err == nil {
		if bytes.Contains(output, []byte("no tests to run")) {
			return "", fmt.Errorf("%s runs no test", strings.Join(suite, " "))
		}
		return "", nil
	}
	if !errors.As(err, &exitErr) || ctx.Err() != nil {
		return "", fmt.Errorf("run %s: %w", suite[0], errors.Join(ctx.Err(), err))
	}
	return string(output), checkFailure(string(output), exitErr)
}

// checkFailure returns an error for a suite that has run out of time or resources, or was killed.
func checkFailure(output string, exit error) error {
	if line := exhaustedLine.FindString(output); line != "" {
		return fmt.Errorf("the suite did not finish: %s", line)
	}
	if firstFailure(output) == "" {
		return fmt.Errorf("the suite ended without a failed test: %w\n%s", exit, output)
	}
	return nil
}

var (
	seedLine  = regexp.MustCompile(`seed (\d+): .*\n\s+at (.*)`)
	testLine  = regexp.MustCompile(`(?m)^\s*--- FAIL: (\S+)`)
	panicLine = regexp.MustCompile(`(?m)^(panic|fatal error): .*`)
	// replayLine matches the simulator's hint with the failing seed, so that only that seed has to run again.
	replayLine    = regexp.MustCompile(`replay: go test \./\S+/sim -run TestSeeds -seed (\d+)`)
	exhaustedLine = regexp.MustCompile(`(?m)^(panic: test timed out|fatal error: .*(out of|cannot allocate) memory|runtime: failed to create new OS thread).*`)
)

// firstFailure returns a short description of the first failure in a suite's output: a simulator seed, a test name or a
// panic. It returns "" if it finds none.
func firstFailure(output string) string {
	if m := seedLine.FindStringSubmatch(output); m != nil {
		return "seed " + m[1] + ", " + m[2]
	}
	// Use the last match, because a subtest's line follows its parent's and is more specific.
	if m := testLine.FindAllStringSubmatch(output, -1); m != nil {
		return m[len(m)-1][1]
	}
	return panicLine.FindString(output)
}
