//go:build linux

package faults

import (
	"context"
	"flag"
	"fmt"
	"os"
	"testing"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
)

// long selects the long form (make faults). It repeats every kill many times, and stops the coordinator for a minute.
var long = flag.Bool("long", false, "run the long form")

// rounds can shorten the long form, which may take hours on a busy machine.
var rounds = flag.Int("rounds", 20, "how often the long form kills at every step")

// TestMain runs the tests or, in a child process, one of the bank's roles.
func TestMain(m *testing.M) {
	if role := os.Getenv(roleVariable); role != "" {
		if err := playRole(context.Background(), role); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	// Run many tests in parallel, because they mostly wait for timeouts and for processes to restart.
	if err := flag.Set("test.parallel", "8"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := leaks.Run(m)
	if err := os.RemoveAll(binaryDir); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}
