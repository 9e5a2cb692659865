//go:build !linux

package child

import "syscall"

// dieWithParent returns nil on systems other than Linux. There the child must notice that its standard input has been
// closed.
func dieWithParent() *syscall.SysProcAttr { return nil }
