//go:build unix

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/supported"
)

// fakeResults makes the results of a run from entries of the form "action test output", separated by commas.
func fakeResults(run string) results {
	var events []byte
	var exit error
	for entry := range strings.SplitSeq(run, ", ") {
		f := append(strings.SplitN(entry, " ", 3), "", "")
		events = fmt.Appendf(events, `{"Action":"output","Test":%q,"Output":%q}`+"\n", f[1], f[2])
		events = fmt.Appendf(events, `{"Action":%q,"Test":%q}`+"\n", f[0], f[1])
		if f[0] != "pass" {
			exit = errors.New("exit status 1")
		}
	}
	return parseResults(append(events, `{"Action":"pass"}`...), exit)
}

func testNames(notes []note) (names []string) {
	for _, n := range notes {
		names = append(names, n.Test)
	}
	return names
}

func TestResultsAreComparedWithTheList(t *testing.T) {
	const listed = "fail A/x int64, fail A"
	for name, c := range map[string]struct {
		first, retry    string
		problems, flaky []string
	}{
		"listed difference":       {first: listed + ", pass B"},
		"unlisted failure":        {listed + ", fail B", "fail B", []string{"B"}, nil},
		"unlisted subtest":        {listed + ", fail A/y int64, pass B", listed + ", fail A/y int64", []string{"A/y"}, nil},
		"another message":         {"fail A/x EOF, fail A, pass B", "fail A/x EOF, fail A", []string{"A/x", "A/x*"}, nil},
		"difference is gone":      {"pass A, pass B", "", []string{"A/x*"}, nil},
		"test never runs":         {listed, "pass", []string{"B"}, nil},
		"test never ends":         {listed + ", run B", "run B", []string{"B"}, nil},
		"cut off by a panic":      {first: listed, retry: "pass B"},
		"fails once":              {listed + ", fail B", "pass B", nil, []string{"B"}},
		"crashes once":            {listed + ", run B", "pass B", nil, []string{"B"}},
		"TestMain fails":          {"pass A, pass B, fail", "", []string{""}, nil},
		"TestMain fails on retry": {listed, "pass B, fail", []string{""}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := suite{tests: []string{"A", "B"}, differences: []difference{{Tests: []string{"A/x*"}, Output: regexp.MustCompile("int64")}}}
			runs := []string{c.first, c.retry}
			s.check(func([]string) results {
				run := runs[0]
				runs = runs[1:]
				return fakeResults(run)
			})
			assert.Equal(t, c.problems, testNames(s.Problems))
			assert.Equal(t, c.flaky, testNames(s.Flaky))
		})
	}
}

func TestEachAssertionIsAFailureOfItsOwn(t *testing.T) {
	r := fakeResults("fail A/x Error Trace: one Error Trace: two, fail A Error Trace: three")
	assert.Equal(t, []note{{"A", "three"}, {"A/x", "one"}, {"A/x", "two"}}, r.failures("A"))
}

func TestEveryReleaseHasAValidList(t *testing.T) {
	commits, err := supported.Releases("../..")
	require.NoError(t, err)
	for _, commit := range commits {
		text, err := os.ReadFile("releases/" + commit + ".yaml")
		require.NoError(t, err)
		_, err = parseExpectations(text)
		require.NoError(t, err, commit)
	}
}

func TestInvalidEntriesAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"differences: [{package: tm, tests: [A], output: x}]":                "either change or corrects",
		"differences: [{package: tm, tests: [A], corrects: x}]":              "needs tests, output",
		"differences: [{package: tm, tests: [A], output: x, change: ninth}]": "unknown change",
		"differences: [{package: rm, tests: [A], output: x, corrects: x}]":   "no tests that run",
		"left-out: [{package: tm, tests: [A]}]":                              "give a reason",
		"left-out: [{package: tm, test: A, reason: x}]":                      "field test not found",
		"left-out: [{package: tm, tests: [B], reason: x}]":                   "no test B",
		"left-out: [{package: rm, reason: x}]":                               "no black-box tests",
	} {
		e, err := parseExpectations([]byte(text))
		if err == nil {
			err = (&release{Suites: []*suite{{Package: "tm", tests: []string{"A"}}}}).applyExpectations(e)
		}
		assert.ErrorContains(t, err, want, text)
	}
}

// inRepository changes the working directory to a new Git repository. It has a release v1, and uncommitted changes that
// break compatibility with that release.
func inRepository(t *testing.T) {
	t.Chdir(t.TempDir())
	writeAll := func(files map[string]string) {
		for name, text := range files {
			require.NoError(t, writeFile(".", name, []byte(strings.ReplaceAll(text, `"m/`, importPrefix))))
		}
	}
	writeAll(map[string]string{
		"internal/h/h.go":    `package h; const Fixture = "testdata/fixture"`,
		"internal/s/s.go":    "package s; var State int",
		"go.mod":             "module github.com/qiao-tx/qiao\ngo 1.26",
		"a/a.go":             "package a; const N, hidden, Text = 1, 1, `has come`",
		"a/inside_test.go":   `package a; import "testing"; func TestInside(*testing.T) { _ = hidden }`,
		"b/b.go":             "package b; const Gone = 1",
		"b/b_test.go":        `package b_test; import ("testing"; "m/b"); func TestGone(*testing.T) { _ = b.Gone }`,
		"c/c_test.go":        `package c_test; import "testing"; func TestImplementation(*testing.T) {}`,
		"samples/s/s.go":     `package s; import "m/b"; const _ = b.Gone`,
		"a/testdata/fixture": "",
		"a/a_test.go": `package a_test; import ("fmt"; "os"; "testing"; "m/a"; "m/internal/h"; "m/internal/s")
			func TestFixture(t *testing.T) { if _, err := os.Stat(h.Fixture); err != nil { t.Fatal(err) } }
			func TestText(t *testing.T) { if a.Text != "has come" || s.State != 1 { t.Fail() } }
			func TestSlow(t *testing.T) { t.Fail() }
			func Example() { fmt.Println("n is", a.N)
				// Output: n is 1
			}`,
	})
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	for _, args := range []string{"init", "add .", "-c user.name=a -c user.email=a@b commit -m v1", "tag v1", "rm -r a internal"} {
		_, err := output(command(t.Context(), ".", "git", strings.Fields(args)...))
		require.NoError(t, err)
	}
	writeAll(map[string]string{
		"a/new.go":              "package a; const N, Text = 2, `arrived`",
		"a/internal/moved/m.go": "package moved; var State = 1",
		"a/new_test.go":         "the present tests are not compiled",
		"b/b.go":                "package b",
		"samples/s/s.go":        "package s",
		".gitignore":            "/.cache/",
		"docs/packages.md":      "\n## Supported packages\n`a`, `b`",

		"test/upgrade/testdata/releases/v1/offers.txt": "",
		"script/promise/releases/v1.yaml": `{left-out: [{package: a, tests: [TestSlow], reason: slow}],
  shared: {internal/s: a/internal/moved},
  reworded: {a: {has come: arrived}},
  differences: [{package: a, tests: [Example], output: n is 2, corrects: N was 1}]}`,
	})
}

func TestOldTestsRunAgainstThePresentCode(t *testing.T) {
	inRepository(t)
	trees, unlock, err := claimTrees()
	require.NoError(t, err)
	defer unlock()
	releases, err := prepareReleases(t.Context(), trees, options{})
	require.NoError(t, err)
	var out strings.Builder
	releases[0].Suites = slices.DeleteFunc(releases[0].Suites, (*suite).isComparison)
	runner{jobs: 1, report: report{w: &out}}.runAll(t.Context(), releases)
	require.True(t, releases[0].failed())
	assert.Regexp(t, `(?s)FAIL v1 b .*undefined: b.Gone.*FAIL v1 samples/s .*undefined: b.Gone`, out.String())
	assert.Contains(t, out.String(), `v1: 2 passed, 1 differed as expected, 0 flaky, 2 failed
     1  corrects: N was 1
     1  left out: slow
     2  left out: white-box
     1  reworded messages
`)
}

func TestTreesKeepTheirDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	first, unlock, err := claimTrees()
	require.NoError(t, err)
	require.NoError(t, writeFile(first, "v1/stale.go", nil))
	_, _, err = claimTrees()
	require.ErrorContains(t, err, "the other make promise")
	unlock()

	second, unlock, err := claimTrees()
	require.NoError(t, err)
	defer unlock()
	assert.Equal(t, first, second)
	assert.NoDirExists(t, filepath.Join(second, "v1"))
}

func TestFilters(t *testing.T) {
	inRepository(t)
	releases, err := prepareReleases(t.Context(), t.TempDir(), options{packages: []string{"./a", "samples/..."}})
	require.NoError(t, err)
	assert.Len(t, releases[0].Suites, 2)
	assert.Equal(t, 1, releases[0].WhiteBox)
	_, err = prepareReleases(t.Context(), t.TempDir(), options{packages: []string{"a", "c"}})
	assert.ErrorContains(t, err, "c has no black-box tests")
	_, err = prepareReleases(t.Context(), t.TempDir(), options{releases: []string{"v2"}})
	assert.ErrorContains(t, err, `unknown release "v2": want v1`)
}
