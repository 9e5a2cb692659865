package main

import (
	"os"
	"strconv"
	"syscall"
)

// lowerPriority renices this process to the lowest priority, as far as it can. On Linux each thread has its own
// priority, which new threads inherit.
func lowerPriority() {
	const lowest = 19
	threads, _ := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		if id, err := strconv.Atoi(thread.Name()); err == nil {
			_ = syscall.Setpriority(syscall.PRIO_PROCESS, id, lowest)
		}
	}
}
