package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// stages maps the name of each stage to parts of function names. A stage is a part
// of the leader's work, such as a goroutine that every transaction passes through. A
// sample of the leader's CPU profile counts for a stage if its stack contains all of
// the stage's parts, so the empty list matches every sample.
var stages = map[string][]string{
	"all of the leader":       {},
	"log loop":                {"replica.(*Store).loop"},
	"apply":                   {"replica.(*Machine).apply"},
	"log loop: system calls":  {"replica.(*Store).loop", " syscall."},
	"callbacks, in parallel":  {"replica.complete"},
	"links to both followers": {"storage/links."},
	"fast path, 256 shards":   {"coordinator.(*fastPath)"},
	"history writer":          {"history.(*writer)"},
}

// lockNames gives one display name to a lock that methods of several types acquire. A key consists of the receiver type
// and the expression that names the mutex.
var lockNames = map[string]string{
	"coordinator.lockRequest l.mu": "the queue for rows",
	"coordinator.lockWaits w.mu":   "the queue for rows",
	"coordinator.lane locks.mu":    "the queue for rows",
	"coordinator.lane s.mu":        "lanes, 64 shards",
	"coordinator.lane l.shard.mu":  "lanes, 64 shards",
	"coordinator.Coordinator s.mu": "lanes, 64 shards",
}

var (
	// methodFrame matches a call of a Qiao method in pprof's output. Its groups are the package's directory, the
	// receiver type, the file and the line number.
	methodFrame = regexp.MustCompile(`qiao-tx/qiao/([\w/]+)\.\(\*(\w+)\)\S* (\S+\.go):(\d+)`)
	// lockCall matches a line of source such as "s.mu.Lock()". Its groups are the mutex and the method.
	lockCall = regexp.MustCompile(`^([\w.]+)\.(R?Lock|R?[uU]nlock)\(\)`)
)

// stageTimes divides a CPU profile among the stages and the locks, in microseconds per transaction.
func stageTimes(ctx context.Context, profile string, transactions uint64) (map[string]float64, error) {
	pprof := exec.CommandContext(ctx, "go", "tool", "pprof", "-traces", "-lines", "-unit=ms", profile)
	pprof.Stderr = os.Stderr
	out, err := pprof.Output()
	if err != nil {
		return nil, err
	}
	micros := make(map[string]float64)
	files := make(sourceCache)
	// pprof separates the stacks with lines such as "-----+-----". Each stack begins
	// with the time that was spent in it.
	for _, stack := range regexp.MustCompile(`-+\+-+\n`).Split(string(out), -1) {
		first, _, _ := strings.Cut(strings.TrimSpace(stack), " ")
		spent, err := time.ParseDuration(first)
		if err != nil {
			continue // this is pprof's header, not a stack
		}
		activeStages, err := files.locksHeld(stack)
		if err != nil {
			return nil, err
		}
		for name, functions := range stages {
			if containsAll(stack, functions) {
				activeStages[name] = true
			}
		}
		for name := range activeStages {
			micros[name] += float64(spent.Microseconds()) / float64(transactions)
		}
	}
	return micros, nil
}

// containsAll reports whether a stack contains every one of the function names.
func containsAll(stack string, functions []string) bool {
	for _, f := range functions {
		if !strings.Contains(stack, f) {
			return false
		}
	}
	return true
}

// sourceCache caches the lines of source files, by path.
type sourceCache map[string][]string

// locksHeld returns the locks that are held in a stack of the CPU profile. It finds them by reading the source of each
// method on the stack, and names them after the method's receiver type.
//
// A mutex profile cannot provide this. It records only how long other goroutines waited for a lock, and with few CPUs
// they hardly wait.
func (s sourceCache) locksHeld(stack string) (map[string]bool, error) {
	held := make(map[string]bool)
	for _, m := range methodFrame.FindAllStringSubmatch(stack, -1) {
		frame, dir, receiver, fullPath, lineNumber := m[0], m[1], m[2], m[3], m[4]
		file := path.Join(dir, path.Base(fullPath))
		if strings.Contains(frame, ".func") {
			// A closure may run outside of the method that contains it. If it runs under a lock, the method that holds
			// the lock is on the stack too.
			continue
		}
		if !strings.HasSuffix(fullPath, file) {
			continue // inlined from another package
		}
		if s[file] == nil {
			text, err := os.ReadFile(file)
			if err != nil {
				return nil, fmt.Errorf("%w; run this in the root of the repository", err)
			}
			s[file] = strings.Split(string(text), "\n")
		}
		line, _ := strconv.Atoi(lineNumber)
		linesUpToCall := s[file][:min(line, len(s[file]))]
		if lock := mutexHeldAtEnd(linesUpToCall); lock != "" {
			name := path.Base(dir) + "." + receiver + " " + lock
			held["lock: "+cmp.Or(lockNames[name], name)] = true
		}
	}
	return held, nil
}

// mutexHeldAtEnd returns the name of the mutex that is held at the last of the given source lines, or "" if there is none.
// It searches backwards through the enclosing blocks, by indentation, for a Lock call that no Unlock follows.
func mutexHeldAtEnd(lines []string) string {
	last := len(lines) - 1
	depth := math.MaxInt // the smallest indentation so far; 0 is the function's first line
	for i := last; i >= 0 && depth > 0; i-- {
		code := strings.TrimLeft(lines[i], "\t")
		indent := len(lines[i]) - len(code)
		if code == "" || indent > depth {
			continue // a blank line, or a block that does not enclose the last line
		}
		depth = indent
		call := lockCall.FindStringSubmatch(code)
		if call == nil {
			continue
		}
		mutex, operation := call[1], call[2]
		switch {
		case i == last:
			return "" // the sample is inside the Lock or Unlock call itself
		case operation == "Lock":
			return mutex
		case operation == "RLock":
			return mutex + ", readers in parallel"
		default:
			return "" // the mutex has been unlocked
		}
	}
	return ""
}
