package testenv

import "testing"

// Report logs a line, and adds it to the summary of "make integration". Use it for checks that have neither passed nor
// failed, such as the known gaps of a guarantee.
func Report(t testing.TB, line string) {
	t.Helper()
	t.Log(line)
	if err := reportSkip(line); err != nil {
		t.Error(err)
	}
}
