//go:build unix

package testenv

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// StopProcess stops a process with SIGSTOP until it gets SIGCONT, and returns when it stands still.
func StopProcess(pid int) error {
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		return fmt.Errorf("stop process %d: %w", pid, err)
	}
	awaitStandstill(pid)
	return nil
}

// awaitStandstill returns when all threads of a process were stopped, or have ended. The signal reaches one after the
// other, and any of them may still answer.
func awaitStandstill(pid int) {
	for running := true; running; {
		running = false
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		for _, name := range threads {
			stat, _ := os.ReadFile(name) // of a thread that may have ended
			_, state, _ := strings.Cut(string(stat), ") ")
			running = running || state != "" && !strings.Contains("TtZX", state[:1])
		}
	}
}
