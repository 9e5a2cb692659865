//go:build !unix

package namingtest

import (
	"os"
	"testing"
)

func suspensionSignals(t *testing.T) (suspend, resume os.Signal) {
	t.Skip("only Unix has a signal that suspends a process: run this scenario on Linux, macOS or WSL")
	return nil, nil
}
