// Package leaks fails a package's tests if they leak goroutines.
//
// After the last test, it waits for the goroutines that the tests have started to end, and lists any that remain.
package leaks

import (
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// exitTimeout is how long goroutines may take to end after the last test. The half second that goleak allows is too short
// when other processes keep the CPUs busy.
const exitTimeout = time.Minute

// VerifyTestMain runs the tests, checks for leaked goroutines, and exits the process. It is like goleak.VerifyTestMain,
// but waits longer for goroutines to end.
func VerifyTestMain(m *testing.M, allowed ...goleak.Option) { os.Exit(Run(m, allowed...)) }

// Run is like VerifyTestMain, but returns the exit code instead of exiting. Use it in a TestMain that has more to do
// afterwards.
func Run(m *testing.M, allowed ...goleak.Option) (code int) {
	code = m.Run()
	if code != 0 {
		return code
	}
	err := goleak.Find(allowed...)
	deadline := time.Now().Add(exitTimeout)
	for err != nil && time.Now().Before(deadline) {
		err = goleak.Find(allowed...)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "goroutines are left after successful tests:", err)
		return 1
	}
	return 0
}
