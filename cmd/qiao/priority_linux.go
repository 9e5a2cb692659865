package main

import (
	"os"
	"strconv"
	"syscall"
)

// lowerPriority gives this process the lowest CPU priority, ignoring any errors. On Linux each thread has its own
// priority, so it renices every existing thread. New threads inherit the priority.
func lowerPriority() {
	const lowest = 19
	threads, _ := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		if id, err := strconv.Atoi(thread.Name()); err == nil {
			_ = syscall.Setpriority(syscall.PRIO_PROCESS, id, lowest)
		}
	}
}
