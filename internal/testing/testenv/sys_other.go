//go:build !linux

package testenv

import (
	"errors"
	"syscall"
)

// These functions need Linux. On other systems, a server is not killed when the test
// process dies, and the tests that need a network namespace or a small file system
// cannot run.

func diesWithParent() *syscall.SysProcAttr { return nil }

func inNewNetwork() (*syscall.SysProcAttr, error) { return nil, errors.ErrUnsupported }

func mountTmpfs(string, int) error { return errors.ErrUnsupported }

func unmount(string) error { return errors.ErrUnsupported }
