//go:build !linux

package namingtest

import "syscall"

// dieWithParent returns nil, because the feature needs Linux. On other systems, only the test's cleanup stops a node's
// process.
func dieWithParent() *syscall.SysProcAttr { return nil }
