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

// long asks for the long form (make faults): every step many times, a
// coordinator that is stopped for a minute.
var long = flag.Bool("long", false, "run the long form")

// rounds is for who has no hours, on a busy machine.
var rounds = flag.Int("rounds", 20, "how often the long form kills at every step")

// TestMain lets the test binary be the processes of the bank.
func TestMain(m *testing.M) {
	if role := os.Getenv(roleVariable); role != "" {
		if err := playRole(context.Background(), role); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	// The tests wait most of the time: for time-outs, for processes to come back.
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
