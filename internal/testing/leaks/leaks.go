// Package leaks fails the tests of a package that leave goroutines behind.
//
// Its job is to wait until the goroutines that tests have started are gone, and name those that stay.
package leaks

import (
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// patience is how long goroutines have to end after the last test. The half second that goleak gives them is too
// short when other processes have the processors.
const patience = time.Minute

// VerifyTestMain runs the tests and ends the process; it is what goleak has under this name, with more patience.
func VerifyTestMain(m *testing.M, allowed ...goleak.Option) { os.Exit(Run(m, allowed...)) }

// Run is VerifyTestMain for a TestMain that has something to do afterwards: it returns the process's exit code.
func Run(m *testing.M, allowed ...goleak.Option) (code int) {
	if code = m.Run(); code != 0 {
		return code
	}
	err := goleak.Find(allowed...)
	for end := time.Now().Add(patience); err != nil && time.Now().Before(end); {
		err = goleak.Find(allowed...)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "goroutines are left after successful tests:", err)
		return 1
	}
	return 0
}
