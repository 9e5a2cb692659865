//go:build unix

package main

import (
	"bufio"
	"bytes"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/script/tidy"
)

// newTestReport returns a report that prints to a buffer. It changes to a temporary directory.
func newTestReport(t *testing.T) (*report, *bytes.Buffer) {
	t.Helper()
	t.Chdir(t.TempDir())
	t.Setenv(testenv.ReportVariable, "") // newReport sets the variable; this restores it after the test
	var out bytes.Buffer
	r, err := newReport(&out, "test")
	require.NoError(t, err)
	return r, &out
}

// testdata/events.json is the output of go test -json for packages that pass, fail in different ways, or have no tests.
func TestTheSummaryListsFailures(t *testing.T) {
	events, err := filepath.Abs("testdata/events.json")
	require.NoError(t, err)
	datadriven.RunTest(t, "testdata/summary.txt", func(t *testing.T, _ *datadriven.TestData) string {
		r, out := newTestReport(t)
		file, err := os.Open(events)
		require.NoError(t, err)
		defer file.Close()
		sawFailure, err := invocation{module: ".", flags: []string{"-race"}}.read(r, file)
		require.NoError(t, err)
		require.True(t, sawFailure)
		r.step("vet", func() (string, error) { return "x.go:1: odd", errors.New("exit status 1") })
		require.ErrorIs(t, r.close(nil), errFailed)
		text := strings.ReplaceAll(out.String(), r.dir, "DIR")
		return regexp.MustCompile(`after \w+:`).ReplaceAllString(text, "after TIME:")
	})
}

func TestTheSummaryShowsTheOutputOfFailures(t *testing.T) {
	testenv.Integration(t) // it downloads gotestsum
	events, err := filepath.Abs("testdata/events.json")
	require.NoError(t, err)
	datadriven.RunTest(t, "testdata/failures.txt", func(t *testing.T, _ *datadriven.TestData) string {
		r, _ := newTestReport(t)
		r.explainFailures(t.Context(), events)
		require.NoError(t, r.close(nil))
		return strings.ReplaceAll(strings.Join(r.failureOutput, "\n"), events, "EVENTS")
	})
}

func TestRerunCommandInANestedModule(t *testing.T) {
	run := invocation{module: "client/gin", flags: []string{"-race", "-cpu=1,4"}, count: 5}
	require.Equal(t, `go -C client/gin test -count=5 -race -cpu=1,4 ./inner -run '^TestA$/^it'\''s$'`,
		run.rerunCommand(rootModule+"/client/gin/inner", "TestA/it's"))
	require.Equal(t, "go -C client/gin test -count=5 -race -cpu=1,4 .", run.rerunCommand(rootModule+"/client/gin", ""))
}

// A package may be tested without the race detector only if it starts no goroutines.
func TestSequentialPackagesStartNoGoroutine(t *testing.T) {
	const root = "../.."
	var packages []string
	for _, row := range tidy.Packages() {
		packages = append(packages, rootModule+"/"+row.Path)
	}
	without, with := splitSequential(packages)
	require.Contains(t, without, rootModule+"/protocol/native")
	require.Contains(t, with, rootModule+"/server/coordinator")
	for _, pkg := range without {
		files, err := filepath.Glob(filepath.Join(root, shortName(pkg), "*.go"))
		require.NoError(t, err)
		for _, name := range files {
			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
			require.NoError(t, err)
			ast.Inspect(file, func(n ast.Node) bool {
				_, started := n.(*ast.GoStmt)
				call, ok := n.(*ast.SelectorExpr)
				require.False(t, started || ok && call.Sel.Name == "Go", "%s starts a goroutine: see sequential in race.go", name)
				return true
			})
		}
	}
}

func TestTheCoreHasTheRaceDetector(t *testing.T) {
	concurrent := []string{
		"client", "tm", "rm/tcc", "datasource/at", "datasource/xa", "saga", "outbox", "protocol/rpc", "server/coordinator",
		"storage/replica", "storage/sqldb", "test/faults", "test/history", "test/isolation",
	}
	others := []string{"protocol/native", "cmd/qiao", "test/javaclient"}
	rest, core := splitCore(append(concurrent, others...))
	require.ElementsMatch(t, concurrent, core)
	require.ElementsMatch(t, others, rest)
}

// CI ignores a failure of fetch, so a project that has moved would only make it slower.
func TestFetchedProjectsExist(t *testing.T) {
	for _, dir := range mavenProjects {
		require.FileExists(t, filepath.Join("../..", dir, "pom.xml"))
	}
}

// If go test fails before it runs any package, the summary shows Go's error message.
func TestARunWithoutEventsFails(t *testing.T) {
	r, out := newTestReport(t)
	invocation{module: ".", packages: []string{"./nowhere"}}.run(t.Context(), r)
	require.ErrorIs(t, r.close(nil), errFailed)
	require.Contains(t, out.String(), "go: ")
	require.True(t, strings.HasSuffix(out.String(), "\n0 passed, 1 failed, 0 skipped\n"), out)
}

func TestPathsMapToPackagesAndModules(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"saga/graph/testdata/deep/x.txt", "saga/graph/graph_test.go", "saga/doc.go", "docs/saga.md"} {
		require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
		require.NoError(t, os.WriteFile(name, nil, 0o600))
	}
	require.Equal(t, "saga/graph", packageOf("saga/graph/testdata/deep/x.txt"))
	require.Equal(t, "saga/graph", packageOf("saga/graph/gone/x.go"))
	require.Empty(t, packageOf("saga/doc.go"))
	require.Empty(t, packageOf("docs/saga.md"))
	modules := []string{".", "client/gin"}
	for dir, want := range map[string][2]string{"client": {".", "./client"}, "client/gin": {"client/gin", "./"}, "client/gin/a": {"client/gin", "./a"}, "client/ginger": {".", "./client/ginger"}} {
		module, below := moduleOf(modules, dir)
		require.Equal(t, want, [2]string{module, below}, dir)
	}
	modules = []string{".", "client/gin", "samples/orms"}
	for dir, want := range map[string]map[string]string{
		"./client/gin": {"client/gin": "./"}, "./saga/...": {".": "./saga/..."}, "client/gin/...": {"client/gin": "./..."},
		"./client/...": {".": "./client/...", "client/gin": "./..."}, "./...": {".": "./...", "client/gin": "./...", "samples/orms": "./..."},
	} {
		require.Equal(t, want, patternsOf(modules, dir), dir)
	}
	require.True(t, inNeighbourModule("client/pixiu") && inNeighbourModule("client/pixiu/gateway"))
	require.False(t, inNeighbourModule("client") || inNeighbourModule("client/pixius"))
}

// go test discards a cached result when the modification time of a file or directory that the test has read changes. A
// second run must therefore leave the qiao binary and the .cache directory untouched.
func TestASecondRunKeepsCachedResultsValid(t *testing.T) {
	r, _ := newTestReport(t)
	program := filepath.Join(t.TempDir(), "qiao")
	build := func(content string) (string, os.FileInfo) {
		require.NoError(t, os.WriteFile(program, []byte(content), 0o755))
		hash, err := fileHash(program)
		require.NoError(t, err)
		path, err := versionedCopy(program, "demo-"+hash)
		require.NoError(t, err)
		info, err := os.Stat(path)
		require.NoError(t, err)
		return path, info
	}
	first, was := build("one")
	longAgo := was.ModTime().Add(-time.Hour)
	require.NoError(t, os.Chtimes(first, longAgo, longAgo))
	again, is := build("one")
	require.Equal(t, first, again)
	require.True(t, is.ModTime().Equal(longAgo))
	other, _ := build("two")
	require.NotEqual(t, first, other)
	require.NoFileExists(t, first)

	require.NoError(t, os.WriteFile(r.path("log"), nil, 0o600))
	above := filepath.Dir(r.dir)
	require.NoError(t, os.Chtimes(above, longAgo, longAgo))
	require.NoError(t, emptyDir(r.dir))
	require.NoFileExists(t, r.path("log"))
	is, err := os.Stat(above)
	require.NoError(t, err)
	require.True(t, is.ModTime().Equal(longAgo))
}

// A command and its children are killed when the runner exits, even after kill -9.
func TestNothingOutlivesTheRun(t *testing.T) {
	const variable = "QIAO_TEST_SUITES_FIFO"
	if fifo := os.Getenv(variable); fifo != "" {
		_, _ = combinedOutput(t.Context(), "sh", "-c", "exec 4>"+fifo+"; echo begun >&4; sleep 1000 & wait")
		return
	}
	fifo := filepath.Join(t.TempDir(), "fifo")
	require.NoError(t, exec.Command("mkfifo", fifo).Run())
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), variable+"="+fifo)
	require.NoError(t, child.Start())
	file, err := os.Open(fifo)
	require.NoError(t, err)
	defer file.Close()
	begun, err := bufio.NewReader(io.LimitReader(file, 6)).ReadString('\n')
	require.NoError(t, err)
	require.Equal(t, "begun\n", begun)
	require.NoError(t, child.Process.Kill())
	_ = child.Wait() // it was killed
	_, err = io.ReadAll(file)
	require.NoError(t, err, "EOF means that every process that held the FIFO has exited")
}

func TestTheSummaryCountsIntegrationTests(t *testing.T) {
	r, out := newTestReport(t)
	for _, test := range []string{"TestA", "TestB/MySQL"} {
		r.record(invocation{}, event{Action: "output", Package: rootModule, Test: test, Output: testenv.IntegrationSkip})
		r.record(invocation{}, event{Action: "skip", Package: rootModule, Test: test})
	}
	r.record(invocation{}, event{Action: "pass", Package: rootModule, Test: "TestB"})
	require.NoError(t, r.close(nil))
	require.Contains(t, out.String(), "\n2 tests need servers")
	require.Contains(t, out.String(), "\n0 passed, 0 failed, 2 skipped")
	require.Equal(t, "QIAO_INTEGRATION=1 go test -count=1 ./tm", invocation{module: ".", environment: []string{enableIntegration}}.rerunCommand(rootModule+"/tm", ""))
}
