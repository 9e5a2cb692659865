//go:build unix && !linux

package testenv

import (
	"errors"
	"syscall"
)

func diesWithParent() *syscall.SysProcAttr { return nil }

func inNewNetwork() (*syscall.SysProcAttr, error) { return nil, errors.ErrUnsupported }

func mountTmpfs(string, int) error { return errors.ErrUnsupported }

func unmount(string) error { return errors.ErrUnsupported }
