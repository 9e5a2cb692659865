package main

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.UsesTree()
	leaks.VerifyTestMain(m)
}

const root = "../.."

// Every mutant in the lists must still apply to its source file, and must have a unique name.
func TestTheListFitsTheSource(t *testing.T) {
	all, err := loadMutants()
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(all), 25)
	names := make(map[string]bool)
	for _, m := range all {
		require.False(t, names[m.name], "two mutants are called %q", m.name)
		names[m.name] = true
		_, err := m.mutatedSource(root)
		require.NoError(t, err)
	}
}

// This test runs only one mutant, whose suite is in a small package; "make mutants" runs them all. The simulator's own
// tests show that it detects such bugs.
func TestMutantsAreCaught(t *testing.T) {
	testenv.Integration(t)
	require.NoError(t, run(t.Context(), []string{"a finished transaction takes another Batch"}, t.Output()))
}

// firstFailure summarizes a failed suite by the simulator's seed, by the name of a subtest, or by the panic message.
func TestWhatASuiteSaw(t *testing.T) {
	for output, want := range map[string]string{
		"    sim_test.go:36: seed 7: 5 committed, 1 violations\n          at 3s: I1: committed twice\n        replay: go test\n--- FAIL: TestSeeds (0.1s)\n": "seed 7, 3s: I1: committed twice",
		"--- FAIL: TestStories (0.1s)\n    --- FAIL: TestStories/tasks (0.1s)\nFAIL\n":                                                                       "TestStories/tasks",
		"panic: boom\n\ngoroutine 7 [running]:\n": "panic: boom",
	} {
		require.Equal(t, want, firstFailure(output))
	}
}

// A mutant that its suite does not catch must be reported.
func TestSurvivorsAreReported(t *testing.T) {
	testenv.Integration(t)
	m := changeOf("mode.go", "package txn\n", "package txn // unchanged\n")
	v, err := newBuilder(t).testMutant(t.Context(), 0, &m)
	require.NoError(t, err)
	require.False(t, v.caught)
	require.ErrorContains(t, report(io.Discard, []mutant{m}, []verdict{v}, 0), m.name)
}

// A mutant that does not compile or does not apply gets no verdict, and neither does a suite that runs no test.
func TestNoVerdict(t *testing.T) {
	testenv.Integration(t)
	b := newBuilder(t)
	m := changeOf("phase.go", "\tfinished\n", "")
	_, err := b.testMutant(t.Context(), 0, &m)
	require.ErrorContains(t, err, "undefined: finished")
	m = changeOf("phase.go", "no such line\n", "")
	_, err = b.testMutant(t.Context(), 0, &m)
	require.ErrorContains(t, err, "at 0 places")
	_, err = b.runOriginal(t.Context(), []string{"./server/txn", "-run", "TestNoSuch"})
	require.ErrorContains(t, err, "runs no test")
}

func TestABusyMachineCatchesNothing(t *testing.T) {
	const passes, fails = "", "--- FAIL: TestWaits (9s)\n"
	for name, test := range map[string]struct {
		runs   []string // the outputs with the mutant, without it, and with it again
		caught bool
	}{
		"fails with the mutant only": {[]string{fails, passes, fails}, true},
		"fails once":                 {[]string{fails, passes, passes}, false},
		"always fails":               {[]string{fails, fails, fails}, false},
		"times out":                  {[]string{fails, passes, "panic: test timed out after 10m0s\n"}, false},
		"runs out of memory":         {[]string{"fatal error: runtime: out of memory\n", passes, fails}, false},
		"is killed":                  {[]string{"some log line\n", passes, fails}, false},
	} {
		next := func([]string) (output string, err error) {
			output = test.runs[0]
			test.runs = test.runs[1:]
			if output != passes {
				err = checkFailure(output, errors.New("exit status 2"))
			}
			return output, err
		}
		v, _ := judge([]string{"./p"}, next, next)
		require.Equal(t, test.caught, v.caught, name)
	}
}

func changeOf(file, old, changed string) mutant {
	return mutant{
		name: "a change of " + file, file: "server/txn/" + file, old: old, new: changed,
		suite: []string{"./server/txn", "-run", "TestTableIsComplete"},
	}
}

func newBuilder(t *testing.T) *builder {
	root, err := moduleRoot(t.Context())
	require.NoError(t, err)
	return &builder{root: root, dir: t.TempDir()}
}

// parse rejects a malformed or incomplete list, and its error names the file.
func TestParse(t *testing.T) {
	const whole = "# remark\n= m\nfile f.go\nsuite ./p -run T\n a\n-b\n+c\n"
	all, err := parse("x", whole)
	require.NoError(t, err)
	require.Equal(t, []mutant{{name: "m", file: "f.go", suite: []string{"./p", "-run", "T"}, old: "a\nb\n", new: "a\nc\n"}}, all)
	for name, text := range map[string]string{
		"no title":       "file f.go\n",
		"no file":        strings.Replace(whole, "file f.go\n", "", 1),
		"no suite":       strings.Replace(whole, "suite ./p -run T\n", "", 1),
		"no change":      strings.Replace(whole, "-b\n+c\n", "", 1),
		"something else": whole + "*\n",
	} {
		_, err := parse("x", text)
		require.ErrorContains(t, err, "x:", name)
	}
}
