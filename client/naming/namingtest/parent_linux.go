package namingtest

import "syscall"

// dieWithParent has the kernel kill a node's process if the test crashes.
func dieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
