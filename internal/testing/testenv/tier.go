package testenv

import (
	"os"
	"testing"
)

// IntegrationVariable names the environment variable that turns the integration tests on.
const IntegrationVariable = "QIAO_INTEGRATION"

// IntegrationSkip is the reason with which an integration test is skipped. make test counts these.
const IntegrationSkip = "an integration test: run make integration, or set " + IntegrationVariable + "=1"

// Integration skips the test unless the integration tests are on. Every function here that needs more than Go calls it.
// A test calls it itself if it runs other tools, or takes more than a few seconds.
func Integration(t testing.TB) {
	t.Helper()
	if !Integrating() {
		t.Skip(IntegrationSkip)
	}
}

// Integrating reports whether the integration tests are on. A randomized test may do fewer rounds otherwise.
func Integrating() bool { return isSet(IntegrationVariable) }

func isSet(variable string) bool {
	v := os.Getenv(variable)
	return v != "" && v != "0" && v != "false"
}
