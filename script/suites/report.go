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

// silence is how long a report says nothing at most.
const silence = 20 * time.Second

// errFailed: the report has told what failed.
var errFailed = errors.New("something failed")

// report prints how a run goes on, and closes with what failed and what took long. Its
// methods may be called by any goroutine.
type report struct {
	dir   string // for files of this run
	began time.Time
	ended chan struct{}

	mu                      sync.Mutex
	out                     io.Writer
	spoke                   time.Time
	steps                   map[string]bool   // that are at work
	suites                  map[string]*suite // that are at work, by import path
	builds                  map[string]string // what compilers said, by import path
	passed, failed, skipped int
	integration             int // skipped tests that belong to make integration
	remembered              int // packages whose tests had no reason to run again
	failures                []failure
	took                    []timing
	used                    consumption
	timeline                []string
	left                    []string // what did not run, and why
}

type failure struct {
	name, repeat, text string
	log                string // the file that has all of it; may be empty
}

type timing struct {
	name    string
	seconds float64
}

// newReport keeps the files of a run below .cache, those of each verb apart.
func newReport(out io.Writer, verb string) (*report, error) {
	dir := filepath.Join(".cache", verb)
	if err := empty(dir); err != nil {
		return nil, err
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	r := &report{
		dir: dir, began: time.Now(), ended: make(chan struct{}), out: out, spoke: time.Now(),
		steps: map[string]bool{}, suites: map[string]*suite{}, builds: map[string]string{}, used: consumption{},
	}
	root, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	go r.keepTalking(root)
	return r, os.Setenv(testenv.ReportVariable, r.path("not-run"))
}

// empty makes a directory, or removes what is in it. It does not remove the directory: that
// would change the one above, which go test looks at for tests that list the tree.
func empty(dir string) error {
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

func (r *report) logName(pkg string) string {
	return r.path(strings.ReplaceAll(shortName(pkg), "/", ".") + ".log")
}

// say prints a line. The caller has the lock.
func (r *report) say(format string, args ...any) {
	r.spoke = time.Now()
	fmt.Fprintf(r.out, format+"\n", args...)
}

// keepTalking says what is at work when nothing else was said for a while, and looks each second at
// what the tests below root use.
func (r *report) keepTalking(root string) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-r.ended:
			return
		case <-ticker.C:
		}
		r.mu.Lock()
		r.used.look(root)
		if time.Since(r.spoke) >= silence {
			work := slices.Sorted(maps.Keys(r.steps))
			for _, pkg := range slices.Sorted(maps.Keys(r.suites)) {
				work = append(work, shortName(pkg))
			}
			r.say("... %s, %d passed, %d failed; at work: %s", time.Since(r.began).Round(time.Second), r.passed, r.failed, strings.Join(work, ", "))
		}
		r.mu.Unlock()
	}
}

// step runs a part of the run that is no test, and counts as one.
func (r *report) step(name string, run func() (output string, err error)) {
	began := time.Now()
	end := r.begin(name)
	text, err := run()
	end()
	r.mu.Lock()
	defer r.mu.Unlock()
	seconds := time.Since(began).Seconds()
	if err != nil {
		r.fail(failure{name: name, text: strings.TrimSpace(text + "\n" + err.Error())}, seconds)
		return
	}
	r.passed++
	r.say("ok  \t%s\t%.1fs", name, seconds)
}

// begin notes that something is at work, until end.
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

// fail notes a failure. The caller has the lock.
func (r *report) fail(f failure, seconds float64) {
	r.failed++
	r.failures = append(r.failures, f)
	r.say("--- FAIL: %s (%.1fs)", f.name, seconds)
}

// broken notes that something could not be run to its end.
func (r *report) broken(name string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fail(failure{name: name, text: err.Error()}, 0)
}

// notRun notes what does not run, and why.
func (r *report) notRun(line string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.left = append(r.left, line)
}

// notRunOf is notRun for a list of names, which replaces the %s. It notes nothing for an empty list.
func (r *report) notRunOf(format string, names []string) {
	if len(names) > 0 {
		r.notRun(fmt.Sprintf(format, strings.Join(names, ", ")))
	}
}

// hasFailed reports whether anything has failed so far.
func (r *report) hasFailed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failed > 0
}

// close prints the summary. Its error tells whether all that ran is well; err is what kept
// the run from its end.
func (r *report) close(err error) error {
	close(r.ended)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		r.fail(failure{name: "the run", text: err.Error()}, time.Since(r.began).Seconds())
	}
	r.sayTimes()
	r.sayLeft()
	r.sayRemembered()
	r.sayFailures() // last, because a log may be cut down to its end
	r.say("\nafter %s:", time.Since(r.began).Round(time.Second))
	r.say("%d passed, %d failed, %d skipped", r.passed, r.failed, r.skipped)
	if r.failed > 0 {
		return errFailed
	}
	return nil
}

// sayFailures shows each failure, those of one test once, and then all in a line each.
func (r *report) sayFailures() {
	times := map[string]int{}
	for _, f := range r.failures {
		if times[f.name]++; times[f.name] > 1 {
			continue
		}
		r.say("\n== FAILED: %s\n%s", f.name, f.text)
		if f.log != "" {
			r.say("(all that its package wrote: %s)", f.log)
		}
	}
	if len(times) > 0 {
		r.say("\n== What failed, and the command that repeats it")
	}
	for _, f := range r.failures {
		name := f.name
		if n := times[f.name]; n > 1 {
			name = fmt.Sprintf("%s, %d times", f.name, n)
		}
		if times[f.name] > 0 {
			r.say("%s: %s", name, cmp.Or(f.repeat, "see above"))
		}
		delete(times, f.name)
	}
}

// shown is how many of the slowest tests, and of the packages that use most, the summary names.
const shown = 10

func (r *report) sayTimes() {
	if len(r.timeline) > 0 {
		r.say("\n== Where the time went: start, end, and processor time with compiling\n%s", strings.Join(r.timeline, "\n"))
	}
	slices.SortFunc(r.took, func(a, b timing) int { return int(1000 * (b.seconds - a.seconds)) })
	if len(r.took) > 0 {
		r.say("\n== The slowest tests")
	}
	for _, t := range r.took[:min(shown, len(r.took))] {
		r.say("%7.1fs  %s", t.seconds, t.name)
	}
	if len(r.used) > 0 {
		var total float64
		for _, seconds := range r.used {
			total += seconds
		}
		r.say("\n== The packages whose tests used the most processor time, of %.0fs in all", total)
	}
	for _, pkg := range r.used.most(shown) {
		r.say("%7.0fs  %s", r.used[pkg], pkg)
	}
}

func (r *report) sayRemembered() {
	if r.remembered > 0 {
		r.say("\nPackages that passed in an earlier run and have not changed since, so that their tests did not run again: %d (go clean -testcache forgets them)", r.remembered)
	}
}

// sayLeft adds what testenv.Missing has told.
func (r *report) sayLeft() {
	text, _ := os.ReadFile(r.path("not-run")) // it is there when something is missing
	left := append(r.left, strings.Split(strings.TrimSpace(string(text)), "\n")...)
	if r.integration > 0 {
		left = append(left, fmt.Sprintf("%d tests need servers, other tools or minutes: make integration runs them", r.integration))
	}
	slices.Sort(left)
	left = slices.DeleteFunc(slices.Compact(left), func(line string) bool { return line == "" })
	if len(left) > 0 {
		r.say("\n== What did not run\n%s", strings.Join(left, "\n"))
	}
}
