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

  changed      the checks and tests, also with real servers, of what a diff can affect
  test         the tests that need Go alone
  integration  the checks, and all tests of all modules, with real servers and, for the core, the race detector
  race         the tests of all concurrent packages, with the race detector
  fetch        download ahead what integration needs
  lint         the checks alone
  flaky        the tests of changed packages, again and again on busy processors`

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
		"changed": testChanged, "test": testUnit, "integration": testAll, "race": testRaces, "fetch": fetch, "lint": lint, "flaky": testAgain,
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
		err = fmt.Errorf("interrupted: what follows is not the whole: %w", context.Cause(ctx))
	}
	return r.close(err)
}
