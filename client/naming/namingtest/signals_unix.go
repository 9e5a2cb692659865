//go:build unix

package namingtest

import (
	"os"
	"syscall"
	"testing"
)

func suspensionSignals(*testing.T) (suspend, resume os.Signal) {
	return syscall.SIGSTOP, syscall.SIGCONT
}
