//go:build unix

package main

import (
	"context"
	"os/exec"
	"slices"
	"syscall"
)

// leash runs a command under a watcher that reads standard input until it ends: when this
// process has ended, even by kill -9, the watcher kills the command's whole group.
const leash = `exec 3<&0
(cat <&3; kill -9 -$$) >/dev/null 2>&1 &
exec "$@" 3<&- </dev/null`

// command is a program that ends, with all that it started in its group, when the context
// or this process ends, and after its own end.
func command(ctx context.Context, environment []string, args ...string) (*exec.Cmd, error) {
	cmd := exec.CommandContext(ctx, "sh", slices.Concat([]string{"-c", leash, "sh"}, args)...)
	cmd.Env = append(cmd.Environ(), environment...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	_, err := cmd.StdinPipe() // Wait closes it
	return cmd, err
}

// output runs a program to its end and returns what it wrote.
func output(ctx context.Context, args ...string) (string, error) {
	cmd, err := command(ctx, nil, args...)
	if err != nil {
		return "", err
	}
	text, err := cmd.CombinedOutput()
	return string(text), err
}
