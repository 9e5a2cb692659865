package testenv

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// StopProcess suspends a process with SIGSTOP, and waits until all of its threads have stopped. SIGCONT resumes the
// process.
func StopProcess(pid int) error {
	if err := suspend(pid); err != nil {
		return fmt.Errorf("stop process %d: %w", pid, err)
	}
	awaitStopped(pid)
	return nil
}

// awaitStopped waits until every thread of a process has stopped or ended. SIGSTOP reaches the threads one by one,
// and a thread that is still running could respond to a request.
func awaitStopped(pid int) {
	for hasRunningThread(pid) {
		// Check again without a pause.
	}
}

// hasRunningThread reports whether a process has a thread that has neither stopped nor ended.
func hasRunningThread(pid int) bool {
	const stoppedOrEnded = "TtZX" // the state letters for stopped, stopped by a tracer, zombie and dead
	running := false
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	for _, name := range threads {
		stat, _ := os.ReadFile(name) // fails if the thread has ended
		_, state, _ := strings.Cut(string(stat), ") ")
		if state != "" && !strings.Contains(stoppedOrEnded, state[:1]) {
			running = true
		}
	}
	return running
}
