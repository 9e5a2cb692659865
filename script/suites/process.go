//go:build unix

package main

import (
	"context"
	"os/exec"
	"slices"
	"syscall"
)

// killWithParent is a shell script that keeps a command from outliving this process. It starts a watcher that reads
// standard input, a pipe from this process, until EOF. The pipe closes when this process exits, even after kill -9. The
// watcher then kills the command's whole process group.
const killWithParent = `exec 3<&0
(cat <&3; kill -9 -$$) >/dev/null 2>&1 &
exec "$@" 3<&- </dev/null`

// command returns a Cmd that runs args in a new process group. The whole group is killed when ctx is cancelled, when
// this process exits, or when the command has finished and Wait is called.
func command(ctx context.Context, environment []string, args ...string) (*exec.Cmd, error) {
	cmd := exec.CommandContext(ctx, "sh", slices.Concat([]string{"-c", killWithParent, "sh"}, args)...)
	cmd.Env = append(cmd.Environ(), environment...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	_, err := cmd.StdinPipe() // Wait closes it
	return cmd, err
}

// combinedOutput runs a command to completion, and returns its combined standard output and standard error.
func combinedOutput(ctx context.Context, args ...string) (string, error) {
	cmd, err := command(ctx, nil, args...)
	if err != nil {
		return "", err
	}
	text, err := cmd.CombinedOutput()
	return string(text), err
}
