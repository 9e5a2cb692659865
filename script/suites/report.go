//go:build unix

package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// progressInterval is the longest time that a report goes without printing a line.
const progressInterval = 20 * time.Second

// errFailed means that the run failed and the report has already printed the details.
var errFailed = errors.New("something failed")

// report collects the results of a run. It prints progress during the run, and at the end a summary of the failures and
// the slowest tests. It is safe for concurrent use.
type report struct {
	dir   string // directory for the logs and other files of this run
	began time.Time
	ended chan struct{}

	mu  sync.Mutex
	out io.Writer
	// lastPrinted is the time at which the last line was printed.
	lastPrinted time.Time
	steps       map[string]bool            // running steps, by name
	packages    map[string]*runningPackage // by import path
	finished    set                        // tests that have passed, failed or been skipped, as "DIR TEST"

	passed, skipped  int
	integrationSkips int // tests skipped because they need make integration
	cachedPackages   int // packages whose results came from go test's cache
	failures         []failure
	failureOutput    []string // output of failed steps and go test invocations
	durations        []timing // of top-level tests
	cpu              cpuUsage
	timeline         []string
	notRunLines      []string // summary lines about checks and tests that did not run
}

// failure names a failed test or step. rerun is the command that reproduces a test's failure.
type failure struct{ name, rerun string }

type timing struct {
	name    string
	seconds float64
}

// newReport starts a report that prints to out. The files of the run go into .cache/VERB, which is emptied first.
func newReport(out io.Writer, verb string) (*report, error) {
	dir := filepath.Join(".cache", verb)
	if err := emptyDir(dir); err != nil {
		return nil, err
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	r := &report{
		dir: dir, began: time.Now(), ended: make(chan struct{}), out: out, lastPrinted: time.Now(),
		steps: map[string]bool{}, packages: map[string]*runningPackage{}, finished: set{}, cpu: cpuUsage{},
	}
	root, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	go r.printProgress(root)
	return r, os.Setenv(testenv.ReportVariable, r.path("not-run"))
}

// emptyDir creates dir, or removes its contents if it exists. It does not remove and recreate dir, because that would
// modify the parent directory and invalidate go test's cached results of tests that list the tree.
func emptyDir(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, entry.Name())))
	}
	return err
}

func (r *report) path(name string) string { return filepath.Join(r.dir, name) }

// printLine prints a line. The caller must hold r.mu.
func (r *report) printLine(format string, args ...any) {
	r.lastPrinted = time.Now()
	fmt.Fprintf(r.out, format+"\n", args...)
}

// printProgress runs until the report is closed. Once a second it samples the CPU time of the tests below root. If
// nothing has been printed for a while, it prints the steps and packages that are still running.
func (r *report) printProgress(root string) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-r.ended:
			return
		case <-ticker.C:
		}
		r.mu.Lock()
		r.cpu.sample(root)
		if time.Since(r.lastPrinted) >= progressInterval {
			work := slices.Sorted(maps.Keys(r.steps))
			for _, pkg := range slices.Sorted(maps.Keys(r.packages)) {
				if !slices.ContainsFunc(work, func(step string) bool { return strings.HasSuffix(step, " "+shortName(pkg)) }) {
					work = append(work, shortName(pkg))
				}
			}
			r.printLine("... %s, %d passed, %d failed; at work: %s", time.Since(r.began).Round(time.Second), r.passed, len(r.failures), strings.Join(work, ", "))
		}
		r.mu.Unlock()
	}
}

// step runs a task other than a Go test, such as a lint check or a build. The summary counts it as one passed or failed
// test.
func (r *report) step(name string, run func() (output string, err error)) {
	began := time.Now()
	end := r.begin(name)
	text, err := run()
	end()
	r.mu.Lock()
	defer r.mu.Unlock()
	seconds := time.Since(began).Seconds()
	if err != nil {
		r.failStep(name, strings.TrimSpace(text+"\n"+err.Error()), seconds)
		return
	}
	r.passed++
	r.printLine("ok  \t%s\t%.1fs", name, seconds)
}

// begin lists name as running in progress lines, until end is called.
func (r *report) begin(name string) (end func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.steps[name] = true
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.steps, name)
	}
}

// fail records a failure. The caller must hold r.mu.
func (r *report) fail(f failure, seconds float64) {
	r.failures = append(r.failures, f)
	r.printLine("--- FAIL: %s (%.1fs)", f.name, seconds)
}

// failStep records a failure that is not a test's, together with its output. The caller must hold r.mu.
func (r *report) failStep(name, text string, seconds float64) {
	r.fail(failure{name: name}, seconds)
	r.failureOutput = append(r.failureOutput, "=== FAIL: "+name+"\n"+text)
}

// commandFailed records as a failure that a command could not be run to completion.
func (r *report) commandFailed(name string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failStep(name, err.Error(), 0)
}

// notRun adds a line to the summary that says which check or test was skipped, and why.
func (r *report) notRun(line string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notRunLines = append(r.notRunLines, line)
}

// notRunOf is like notRun, but replaces the %s in format with a list of names. It does nothing if the list is empty.
func (r *report) notRunOf(format string, names []string) {
	if len(names) > 0 {
		r.notRun(fmt.Sprintf(format, strings.Join(names, ", ")))
	}
}

// announce prints a line at once.
func (r *report) announce(line string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.printLine("%s", line)
}

// hasFinished reports whether go test has given a result for the test that is named "DIR TEST".
func (r *report) hasFinished(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.finished[name]
}

// hasFailed reports whether anything has failed so far.
func (r *report) hasFailed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.failures) > 0
}

// close prints the summary, and returns errFailed if anything failed. err is the error that ended the run early, if
// any; it counts as a failure.
func (r *report) close(err error) error {
	close(r.ended)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		r.failStep("the run", err.Error(), time.Since(r.began).Seconds())
	}
	r.printTimes()
	r.printNotRun()
	r.printCached()
	r.printFailures() // last, because a long log may be truncated to its tail
	r.printLine("\nafter %s:", time.Since(r.began).Round(time.Second))
	r.printLine("%d passed, %d failed, %d skipped", r.passed, len(r.failures), r.skipped)
	if len(r.failures) > 0 {
		return errFailed
	}
	return nil
}

// printFailures prints the output of each failure, followed by a list with one line per failure. A test that failed
// several times appears once in the list.
func (r *report) printFailures() {
	for _, text := range r.failureOutput {
		r.printLine("\n%s", text)
	}
	times := map[string]int{}
	for _, f := range r.failures {
		times[f.name]++
	}
	if len(times) > 0 {
		r.printLine("\n== What failed, and the command that repeats it")
	}
	for _, f := range r.failures {
		name := f.name
		if n := times[f.name]; n > 1 {
			name = fmt.Sprintf("%s, %d times", f.name, n)
		}
		// Print each name only the first time: deleting its count marks it as printed.
		if times[f.name] > 0 {
			r.printLine("%s: %s", name, cmp.Or(f.rerun, "see above"))
		}
		delete(times, f.name)
	}
}

// topCount is the length of the summary's lists of the slowest tests and of the packages that used the most CPU time.
const topCount = 10

func (r *report) printTimes() {
	if len(r.timeline) > 0 {
		r.printLine("\n== Where the time went: start, end, and processor time with compiling\n%s", strings.Join(r.timeline, "\n"))
	}
	slices.SortFunc(r.durations, func(a, b timing) int { return cmp.Compare(b.seconds, a.seconds) })
	if len(r.durations) > 0 {
		r.printLine("\n== The slowest tests")
	}
	for _, t := range r.durations[:min(topCount, len(r.durations))] {
		r.printLine("%7.1fs  %s", t.seconds, t.name)
	}
	if len(r.cpu) > 0 {
		var total float64
		for _, seconds := range r.cpu {
			total += seconds
		}
		r.printLine("\n== The packages whose tests used the most processor time, of %.0fs in all", total)
	}
	for _, pkg := range r.cpu.top(topCount) {
		r.printLine("%7.0fs  %s", r.cpu[pkg], pkg)
	}
}

func (r *report) printCached() {
	if r.cachedPackages > 0 {
		r.printLine("\nPackages that passed in an earlier run and have not changed since, so that their tests did not run again: %d (go clean -testcache forgets them)", r.cachedPackages)
	}
}

// printNotRun prints the checks and tests that did not run. It includes the reasons that test processes have written to
// a file through testenv.Missing.
func (r *report) printNotRun() {
	text, _ := os.ReadFile(r.path("not-run")) // the file exists only if a prerequisite was missing
	lines := append(r.notRunLines, strings.Split(strings.TrimSpace(string(text)), "\n")...)
	if r.integrationSkips > 0 {
		lines = append(lines, fmt.Sprintf("%d tests need servers, other tools or minutes: make integration runs them", r.integrationSkips))
	}
	slices.Sort(lines)
	lines = slices.DeleteFunc(slices.Compact(lines), func(line string) bool { return line == "" })
	if len(lines) > 0 {
		r.printLine("\n== What did not run\n%s", strings.Join(lines, "\n"))
	}
}
