package testenv

import (
	"os"
	"testing"
)

// IntegrationVariable names the environment variable that turns the integration tests on.
const IntegrationVariable = "QIAO_INTEGRATION"

// IntegrationSkip is the message with which an integration test is skipped. "make test" counts these messages.
const IntegrationSkip = "an integration test: run make integration, or set " + IntegrationVariable + "=1"

// Integration marks a test as an integration test, and skips it unless IntegrationVariable is set. Every helper in this
// package that needs more than the Go toolchain calls it. A test should call it directly if it runs other tools or
// takes more than a few seconds.
func Integration(t testing.TB) {
	t.Helper()
	if !Integrating() {
		t.Skip(IntegrationSkip)
	}
}

// Integrating reports whether integration tests are enabled. A randomized test can use it to run fewer rounds when they
// are disabled.
func Integrating() bool { return isSet(IntegrationVariable) }

// isSet reports whether an environment variable is switched on: its value is not empty, "0" or "false".
func isSet(variable string) bool {
	v := os.Getenv(variable)
	return v != "" && v != "0" && v != "false"
}
