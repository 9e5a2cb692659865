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

// consumption is the processor time of the tests of each package, by its directory. go test does not
// tell it, so the processes are looked at while they run: what one uses between the last look and
// its end is missing. Where there is no /proc all of it is.
type consumption map[string]float64

// ticks are in a second of the times in /proc.
const ticks = 100

// look notes what the tests have used that run below the directory: the processes that go has
// started and those of their children that have ended.
func (u consumption) look(root string) {
	// A pattern such as /proc/*/exe would list the directory of every process, which costs many times as much.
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
		if name, _ := os.ReadFile("/proc/" + parent + "/comm"); err == nil && inside && string(name) == "go\n" {
			u[below] = max(u[below], seconds)
		}
	}
}

// statOf returns a process's parent, and what it and its children that have ended have used.
func statOf(process string) (parent string, seconds float64) {
	stat, _ := os.ReadFile(filepath.Join(process, "stat")) // it may have ended
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	const ppid, utime, cstime = 1, 11, 14 // behind the program's name, which may have spaces
	if len(fields) <= cstime {
		return "", 0
	}
	for _, field := range fields[utime : cstime+1] {
		n, _ := strconv.ParseFloat(field, 64) // it is a number
		seconds += n / ticks
	}
	return fields[ppid], seconds
}

// most are the packages whose tests have used most, at most n of them.
func (u consumption) most(n int) []string {
	names := slices.SortedFunc(maps.Keys(u), func(a, b string) int { return cmp.Compare(u[b], u[a]) })
	return names[:min(n, len(names))]
}
