//go:build !linux

package namingtest

import "syscall"

// dieWithParent needs Linux. Elsewhere only the test's cleanup ends a node's process.
func dieWithParent() *syscall.SysProcAttr { return nil }
