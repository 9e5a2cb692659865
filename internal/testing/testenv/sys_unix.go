//go:build unix

package testenv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
)

func suspend(pid int) error { return syscall.Kill(pid, syscall.SIGSTOP) }

func resume(pid int) error { return syscall.Kill(pid, syscall.SIGCONT) }

// lockFile waits for an exclusive lock, which lasts until the file is closed.
func lockFile(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX) }

// watchdogScript is a shell script that keeps a shared server from outliving the test process.
//
// The script starts a background watcher, and then replaces itself with the server.
// The watcher reads standard input, which is a pipe from the test process. The test
// process never writes to the pipe, so the read returns only when that process has
// ended, even by kill -9. The watcher then kills the server and removes its files.
//
// The shell connects a background command's input to /dev/null, so the pipe is
// passed to the watcher as descriptor 3. $$ is the process id of the script, which
// the server keeps.
const watchdogScript = `dir=$1; shift
exec 3<&0
(cat <&3; kill -9 $$; rm -rf "$dir") >/dev/null 2>&1 &
exec "$@" 3<&- </dev/null >>"$dir/log" 2>&1`

// spawn starts a server's command under the watchdog.
func spawn(command []string, dir string) (*process, error) {
	cmd := exec.Command("sh", slices.Concat([]string{"-c", watchdogScript, "sh", dir}, command)...)
	// The write end of the pipe must stay open for the life of this process. So it is kept as a plain descriptor: the
	// finalizer of an *os.File would close it.
	var pipeFDs [2]int
	if err := syscall.Pipe(pipeFDs[:]); err != nil {
		return nil, fmt.Errorf("pipe: %w", err)
	}
	syscall.CloseOnExec(pipeFDs[0])
	syscall.CloseOnExec(pipeFDs[1])
	stdin := os.NewFile(uintptr(pipeFDs[0]), "watchdog")
	defer stdin.Close()
	cmd.Stdin = stdin
	// Use a separate process group, so that Ctrl-C at the terminal interrupts only the tests. The watchdog then cleans
	// up after them.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(err, syscall.Close(pipeFDs[1]))
	}
	return &process{cmd, dir}, nil
}

// checkExited returns an error if the server process has exited.
func (p *process) checkExited() error {
	var status syscall.WaitStatus
	if exitedPID, _ := syscall.Wait4(p.cmd.Process.Pid, &status, syscall.WNOHANG, nil); exitedPID == p.cmd.Process.Pid {
		return fmt.Errorf("the server ended at once, status %d", status)
	}
	return nil
}
