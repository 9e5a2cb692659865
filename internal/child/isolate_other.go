//go:build !linux

package child

import (
	"errors"
	"os/exec"
)

// IsolatedAddress has a meaning only on Linux.
const IsolatedAddress = "192.0.2.1"

// ErrNotIsolated means that network namespaces are not available. Only Linux has them.
var ErrNotIsolated = errors.New("a network namespace takes Linux")

// Isolated always returns ErrNotIsolated on systems other than Linux.
func Isolated(*exec.Cmd) error { return ErrNotIsolated }

// IsolatedBy always returns ErrNotIsolated on systems other than Linux.
func IsolatedBy(string, *exec.Cmd) error { return ErrNotIsolated }
