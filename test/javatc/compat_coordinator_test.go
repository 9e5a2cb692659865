//go:build linux

package javatc

import (
	"testing"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// compatCoordinator is the server under test, either Qiao's or Java's.
type compatCoordinator interface {
	// Address stays the same after Restart.
	Address() string
	Kill()
	Restart()
}

// These are the kinds of coordinator, as they are named in the table of COMPAT.md and in the file names under testdata.
const (
	kindQiao = "qiao"
	kindJava = "java"
)

// start starts a coordinator of the given kind. If batch is true, the coordinator replies to merged requests with a
// BatchResult, provided that the client supports it.
func start(t *testing.T, kind string, batch bool) compatCoordinator {
	if kind == kindJava {
		options := testenv.JavaTCOptions{}
		if batch {
			options.Properties = map[string]string{"transport.enableTcServerBatchSendResponse": "true"}
		}
		return testenv.JavaTC(t, options)
	}
	if batch {
		return testenv.Qiao(t, "--batch-responses")
	}
	return testenv.Qiao(t)
}
