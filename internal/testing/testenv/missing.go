package testenv

import (
	"errors"
	"fmt"
	"os"
	"testing"
)

// Missing ends a test because the machine lacks a program or permission that the test needs. Normally the test is
// skipped, with a message that includes the remedy. If the environment variable CI or QIAO_REQUIRE_ALL is set, the test
// fails instead, so that no suite is left out unnoticed.
func Missing(t testing.TB, what, remedy string) {
	t.Helper()
	if allSuitesRequired() {
		t.Fatalf("%s is missing, and this run requires every suite (CI or QIAO_REQUIRE_ALL is set): %s", what, remedy)
	}
	reason := fmt.Sprintf("NOT RUN: the suites on %s, which is missing: %s", what, remedy)
	if err := reportSkip(reason); err != nil {
		t.Fatal(err)
	}
	t.Skip(reason)
}

// LeftTo skips a test that belongs to another command, such as "make neighbours", because the test is slow or needs
// software that is slow to install. The summary of "make integration" lists the skipped test.
func LeftTo(t testing.TB, command string) {
	t.Helper()
	Integration(t)
	t.Skip(command + " runs it")
}

// ReportVariable names the environment variable that holds the path of a report file. Missing appends a line to this
// file for each skipped test, and "make integration" prints the lines in its final summary.
const ReportVariable = "QIAO_SKIP_REPORT"

// reportSkip appends a line to the file that ReportVariable names, if that variable is set.
func reportSkip(line string) error {
	path := os.Getenv(ReportVariable)
	if path == "" {
		return nil
	}
	file, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("%s: %w", ReportVariable, err)
	}
	_, err = fmt.Fprintln(file, line)
	return errors.Join(err, file.Close())
}

func allSuitesRequired() bool { return isSet("QIAO_REQUIRE_ALL") || isSet("CI") }
