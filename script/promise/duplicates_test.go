//go:build unix

package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const duplicatedSource = `package a_test
const limit = 1
type fake struct{}
func (fake) Commit() string { return "called through an interface" }
func (fake) unused() string { return "never called" }
func helper() any { return []any{limit, fake{}} }
func TestMain(*testing.M) { _ = "set-up" }
func TestChild(*testing.T) { _ = "in the child" }
func TestA(*testing.T) { /* a remark */ helper(); run("-test.run=TestChild") }
func TestFiles(*testing.T) { open("testdata/x") }
func Example() {
	// Output: one
}`

// releaseWith returns a release with one package, named a, whose test file has the given source.
func releaseWith(t *testing.T, commit, source string) *release {
	tree := t.TempDir()
	require.NoError(t, writeFile(tree, "a/a_test.go", []byte(source)))
	return &release{Commit: commit, Suites: []*suite{{Package: "a", tree: tree, tests: []string{"TestA", "TestFiles", "Example"}}}}
}

func TestAnOlderTestRunsIfAnythingThatItUsesDiffers(t *testing.T) {
	for changed, want := range map[string][]string{
		"a remark":     {"TestFiles"},
		"never called": {"TestFiles"},
		"= 1":          {"TestA", "TestFiles"},
		"an interface": {"TestA", "TestFiles"},
		"in the child": {"TestA", "TestFiles"},
		"Output: one":  {"TestFiles", "Example"},
		"set-up":       {"TestA", "TestFiles", "Example"},
	} {
		last := releaseWith(t, "v2", duplicatedSource)
		older := releaseWith(t, "v1", strings.Replace(duplicatedSource, changed, changed+"0", 1))
		require.NoError(t, leaveOutDuplicates([]*release{last, older}, false))
		assert.Len(t, last.Suites[0].tests, 3)
		assert.Equal(t, want, older.Suites[0].tests, changed)
	}
}

func TestOnlyATestThatRunsStandsForAnother(t *testing.T) {
	last := releaseWith(t, "v2", duplicatedSource)
	older := releaseWith(t, "v1", duplicatedSource)
	require.NoError(t, last.applyExpectations(expectations{LeftOut: []omission{{Package: "a", Tests: []string{"Example"}}}}))
	require.NoError(t, older.applyExpectations(expectations{Differences: []difference{{Package: "a", Tests: []string{"TestA/x"}}}}))
	require.NoError(t, leaveOutDuplicates([]*release{last, older}, false))
	assert.Equal(t, []string{"TestA", "TestFiles", "Example"}, older.Suites[0].tests)
}

func TestChangedOnlyComparesWithTheWorkingTree(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, writeFile(".", "a/a_test.go", []byte(strings.Replace(duplicatedSource, "= 1", "= 2", 1))))
	r := releaseWith(t, "v1", duplicatedSource)
	require.NoError(t, leaveOutDuplicates([]*release{r}, true))
	assert.Equal(t, []string{"TestA", "TestFiles"}, r.Suites[0].tests)
	assert.Equal(t, []note{{"Example", "unchanged in the working tree"}}, r.Suites[0].LeftOut)
}
