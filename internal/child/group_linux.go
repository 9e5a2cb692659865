package child

import (
	"os/exec"
	"syscall"
)

func newGroup(cmd *exec.Cmd) { cmd.SysProcAttr.Setpgid = true }

func killGroup(leader int) { _ = syscall.Kill(-leader, syscall.SIGKILL) } // fails only if the whole group has exited
