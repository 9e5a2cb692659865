//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

const usage = `Run this at the root of the tree: suites VERB

  changed      lint and test the packages that a diff can affect, with real servers
  test         run the tests that need only Go
  ci           lint all modules, and run the tests of test and the main integration tests
  integration  lint and test all modules, with real servers and, for the core, the race detector
  race         test all concurrent packages with the race detector
  fetch        download the dependencies of ci in advance
  lint         run only the static checks
  flaky        repeat the tests of changed packages under CPU load

Directories after ci or integration, such as ./saga/..., limit the run.`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil && !errors.Is(err, errFailed) {
		fmt.Fprintln(os.Stderr, "suites:", err)
	}
	if err != nil {
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	verbs := map[string]func(context.Context, *report, []string) error{
		"changed": testChanged, "test": testUnit, "ci": testCI, "integration": testAll, "race": testRaces,
		"fetch": fetch, "lint": lint, "flaky": testFlaky,
	}
	switch {
	case len(args) > 0 && args[0] == burnVerb:
		burn()
	case len(args) == 0 || verbs[args[0]] == nil:
		return fmt.Errorf("want a verb, got %q\n%s", args, usage)
	}
	r, err := newReport(os.Stdout, args[0])
	if err != nil {
		return err
	}
	err = verbs[args[0]](ctx, r, args[1:])
	if ctx.Err() != nil {
		err = fmt.Errorf("interrupted, so the results are incomplete: %w", context.Cause(ctx))
	}
	return r.close(err)
}
