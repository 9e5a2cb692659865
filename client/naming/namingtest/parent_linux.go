package namingtest

import "syscall"

// dieWithParent returns attributes that make the kernel kill a node's process if the test process crashes.
func dieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
