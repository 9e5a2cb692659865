package testenv

import (
	"errors"
	"fmt"
	"os"
	"testing"
)

// Missing ends the test because the machine lacks something. Where everything
// is required (CI, or QIAO_REQUIRE_ALL) that is a failure, so that a suite can
// never be left out unseen; elsewhere the test is skipped and says what to do.
func Missing(t testing.TB, what, remedy string) {
	t.Helper()
	if required() {
		t.Fatalf("%s is missing, and this run requires every suite (CI or QIAO_REQUIRE_ALL is set): %s", what, remedy)
	}
	reason := fmt.Sprintf("NOT RUN: the suites on %s, which is missing: %s", what, remedy)
	if err := report(reason); err != nil {
		t.Fatal(err)
	}
	t.Skip(reason)
}

// LeftTo ends a test that another command runs, because it takes long or needs what takes long to get. The summary of
// make integration names it.
func LeftTo(t testing.TB, command string) {
	t.Helper()
	Integration(t)
	t.Skip(command + " runs it")
}

// ReportVariable names the environment variable that names a file: what is missing is
// written there, and make integration prints it in its closing summary.
const ReportVariable = "QIAO_SKIP_REPORT"

func report(line string) error {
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

func required() bool { return isSet("QIAO_REQUIRE_ALL") || isSet("CI") }
