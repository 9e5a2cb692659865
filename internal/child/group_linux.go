package child

import (
	"os/exec"
	"syscall"
)

// newGroup makes cmd start in a process group of its own. cmd.SysProcAttr must
// already be set.
func newGroup(cmd *exec.Cmd) { cmd.SysProcAttr.Setpgid = true }

// killGroup kills the process group that the given process leads. A negative pid
// addresses the whole group.
func killGroup(leader int) { _ = syscall.Kill(-leader, syscall.SIGKILL) } // fails only if the whole group has exited
