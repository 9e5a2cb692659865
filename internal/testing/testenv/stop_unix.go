//go:build unix

package testenv

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// StopProcess suspends a process with SIGSTOP, and waits until all of its threads have stopped. SIGCONT resumes the
// process.
func StopProcess(pid int) error {
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		return fmt.Errorf("stop process %d: %w", pid, err)
	}
	awaitStandstill(pid)
	return nil
}

// awaitStandstill waits until every thread of a process has stopped or ended. SIGSTOP reaches the threads one by one,
// and a thread that is still running could respond to a request.
func awaitStandstill(pid int) {
	for running := true; running; {
		running = false
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		for _, name := range threads {
			stat, _ := os.ReadFile(name) // fails if the thread has ended
			_, state, _ := strings.Cut(string(stat), ") ")
			running = running || state != "" && !strings.Contains("TtZX", state[:1])
		}
	}
}
