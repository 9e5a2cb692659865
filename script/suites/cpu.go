//go:build unix

package main

import (
	"bytes"
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// cpuUsage maps a package's directory to the CPU time that its tests have used, in seconds.
//
// go test does not report CPU time, so the test processes are sampled in /proc while they run. The time that a process
// uses after the last sample is not counted. On a system without /proc, the map stays empty.
type cpuUsage map[string]float64

// ticksPerSecond is the number of clock ticks per second, the unit of the CPU times in /proc.
const ticksPerSecond = 100

// sample reads the CPU time of each test binary that the go command is running in a directory below root. The time
// includes the binary's child processes that have already exited.
func (u cpuUsage) sample(root string) {
	// Do not use a glob such as /proc/*/exe here: it would list the directory of every process, which is many times
	// slower.
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		process := filepath.Join("/proc", entry.Name())
		program, err := os.Readlink(filepath.Join(process, "exe"))
		if err != nil || !strings.HasSuffix(strings.TrimSuffix(program, " (deleted)"), ".test") {
			continue
		}
		dir, err := os.Readlink(filepath.Join(process, "cwd"))
		below, inside := strings.CutPrefix(dir, root+"/")
		parent, seconds := statOf(process)
		// Count only the binaries that the go command has started, and not their
		// children, whose time is added to their parent's.
		if name, _ := os.ReadFile("/proc/" + parent + "/comm"); err == nil && inside && string(name) == "go\n" {
			u[below] = max(u[below], seconds)
		}
	}
}

// statOf returns the parent's process id and the CPU time of a process, including the time of its exited children.
// process is a directory such as /proc/1234.
func statOf(process string) (parent string, seconds float64) {
	stat, _ := os.ReadFile(filepath.Join(process, "stat")) // the process may have exited
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	// These indexes count from the field after the program's name, because the name may contain spaces.
	const ppid, utime, cstime = 1, 11, 14
	if len(fields) <= cstime {
		return "", 0
	}
	for _, field := range fields[utime : cstime+1] {
		n, _ := strconv.ParseFloat(field, 64) // the field is always a number
		seconds += n / ticksPerSecond
	}
	return fields[ppid], seconds
}

// top returns up to n packages whose tests have used the most CPU time, in descending order.
func (u cpuUsage) top(n int) []string {
	names := slices.SortedFunc(maps.Keys(u), func(a, b string) int { return cmp.Compare(u[b], u[a]) })
	return names[:min(n, len(names))]
}
