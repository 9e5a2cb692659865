//go:build unix

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// rootModule is the import path of the root module. The path of every other module is rootModule followed by the
// module's directory.
const rootModule = "github.com/qiao-tx/qiao"

// slowestPackages lists the packages whose tests take the longest. They are started first, so that the run does not end
// with one slow package running alone.
var slowestPackages = []string{
	"test/javaclient", "cmd/qiao", "server/console", "datasource/at", "test/javatc", "client/dubbo/internal/dubbojava", "test/faults",
	"storage/sqldb", "saga", "storage/replica", "samples/shop/play", "storage/redis", "datasource/xa",
	"samples/shop", "test/isolation", "test/failover", "test/differential", "test/history", "server/gateway", "test/upgrade", "server/sim",
	"datasource", "test/schedules", "test/system", "client/dubbomq", "client/rocketmq", "test/calltrees", "script/tidy", "script/mutants", "script/release",
}

// packageTimeout is the timeout for the tests of one package. The slowest, test/javaclient, needs about a third of it
// on a busy machine.
const packageTimeout = 50 * time.Minute

// invocation describes one run of the go test command.
type invocation struct {
	// module is the directory of the module in which go test runs.
	module   string
	packages []string
	// flags holds the flags that affect the tests' behaviour, such as -race. They are included in the command that
	// reproduces a failure. runFlags holds the remaining flags, such as -p and -timeout.
	flags, runFlags []string
	environment     []string
	// count is the value of -count. If it is 0, the flag is omitted, so that go test runs each test once or uses its
	// cached result.
	count int
}

// testRaces implements make race: it tests all concurrent packages with the race detector. Every dependency has to be
// compiled again for that.
func testRaces(ctx context.Context, r *report, _ []string) error {
	modules, err := findModules()
	if err != nil {
		return err
	}
	packages, err := goList(ctx, "./...")
	if err != nil {
		return err
	}
	environment, err := prepare(ctx, r, startServers)
	if err != nil {
		return err
	}
	race := []string{"-race"}
	_, concurrent := splitSequential(packages)
	testInParallel(ctx, r, invocation{module: ".", packages: concurrent, flags: race, environment: environment, count: 1}, 2)
	for _, m := range modules[1:] {
		if flags := testenv.RaceFlags(m, race); flags != nil {
			testSerially(ctx, r, invocation{module: m, packages: []string{"./..."}, flags: flags, environment: environment, count: 1})
		}
	}
	return nil
}

// testSerially tests one package at a time, because other invocations of go test are running in parallel.
func testSerially(ctx context.Context, r *report, t invocation) {
	t.runFlags = append(t.runFlags, "-vet=off", fmt.Sprint("-timeout=", packageTimeout), "-p=1")
	t.run(ctx, r)
}

// prepare builds the qiao program, which many tests run, and calls servers, if it is not nil, to start the shared
// database servers. It returns the environment variables for the tests. They locate the program and the servers, and
// carry the hashes that invalidate go test's cache (see inputs.go). It also reports the tests that this system lacks.
func prepare(ctx context.Context, r *report, servers func() ([]string, error)) (environment []string, err error) {
	if err := reportLinuxOnly(r, runtime.GOOS); err != nil {
		return nil, err
	}
	tree, err := treeHash()
	if err != nil {
		return nil, err
	}
	var programs []string
	built := make(chan struct{})
	go func() {
		defer close(built)
		r.step("build the program that the tests run", func() (text string, err error) {
			programs, text, err = buildProgram(ctx, r)
			return text, err
		})
	}()
	if servers != nil {
		r.step("start the database servers that the tests share", func() (string, error) {
			environment, err = servers()
			return "", err
		})
	}
	<-built
	// The file races-of-others tells the race detector to ignore known races in
	// third-party libraries.
	races := r.path("races-of-others")
	err = errors.Join(err, os.WriteFile(races, []byte(testenv.RacesOfOthers), 0o644))
	// By default, the race detector makes each process sleep for a second when it exits.
	environment = append(environment, "GORACE=atexit_sleep_ms=0 suppressions="+races+" "+os.Getenv("GORACE"), testenv.TreeVariable+"="+tree)
	return append(environment, programs...), err
}

// startServers starts the shared database servers, and returns the environment variables that integration tests need.
func startServers() (environment []string, err error) {
	environment, err = testenv.StartShared()
	return append(environment, enableIntegration), err
}

// enableIntegration is the environment entry that enables integration tests.
const enableIntegration = testenv.IntegrationVariable + "=1"

// buildProgram builds the qiao program, and returns environment variables that point to copies of it. The copies are
// never modified. The original binary is kept too, so that the next go build can skip linking if nothing has changed.
func buildProgram(ctx context.Context, r *report) (environment []string, text string, err error) {
	built := filepath.Join(r.dir+"-program", "qiao")
	text, err = combinedOutput(ctx, "go", "build", "-buildvcs=false", "-o", built, "./cmd/qiao")
	if err != nil {
		return nil, text, err
	}
	server, err := serverHash(ctx)
	if err != nil {
		return nil, "", err
	}
	programHash, err := fileHash(built)
	if err != nil {
		return nil, "", err
	}
	for variable, hash := range map[string]string{testenv.QiaoVariable: "server-" + server, testenv.DemoVariable: "demo-" + programHash} {
		path, err := versionedCopy(built, hash)
		if err != nil {
			return nil, "", err
		}
		environment = append(environment, variable+"="+path)
	}
	return environment, "", nil
}

// versionedCopy copies program to a file with the suffix name, and returns the path of the copy. name has the form
// KIND-HASH, where HASH covers the part of the program that a test uses. When that part changes, so does the path, and
// go test runs the test again.
//
// An existing copy with the same name is left untouched, because go test would treat a newer modification time as a
// change and discard its cached result. Other copies of the same kind are removed.
func versionedCopy(program, name string) (path string, err error) {
	path = program + "-" + name
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	kind, _, _ := strings.Cut(name, "-")
	outdated, err := filepath.Glob(program + "-" + kind + "-*")
	if err != nil {
		return "", err
	}
	for _, file := range outdated {
		if err := os.Remove(file); err != nil {
			return "", err
		}
	}
	content, err := os.ReadFile(program)
	if err != nil {
		return "", err
	}
	partial := program + "-partial"
	if err := os.WriteFile(partial, content, 0o755); err != nil {
		return "", err
	}
	return path, os.Rename(partial, path)
}

// goList runs go list and returns the lines of its output. They are import paths, unless args select another format.
func goList(ctx context.Context, args ...string) (packages []string, err error) {
	cmd := exec.CommandContext(ctx, "go", append([]string{"list"}, args...)...)
	text, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %w\n%s", cmd, err, exit.Stderr)
	}
	return strings.FieldsFunc(string(text), func(c rune) bool { return c == '\n' }), err
}

func slowestFirst(packages []string) []string {
	slices.SortStableFunc(packages, func(a, b string) int { return slownessRank(a) - slownessRank(b) })
	return packages
}

// slownessRank returns the position of a package in slowestPackages. All other packages come last.
func slownessRank(pkg string) int {
	if i := slices.Index(slowestPackages, path.Clean(shortName(pkg))); i >= 0 {
		return i
	}
	return len(slowestPackages)
}

// String names the invocation in progress lines and in the timeline.
func (t invocation) String() string {
	subject := "in " + t.module
	if len(t.packages) == 1 && strings.HasPrefix(t.packages[0], rootModule) {
		subject = shortName(t.packages[0])
	}
	return strings.Join(slices.Concat([]string{"go test"}, t.flags, []string{subject}), " ")
}

// run runs go test and records the results in r.
func (t invocation) run(ctx context.Context, r *report) {
	if err := t.stream(ctx, r); err != nil {
		r.commandFailed(t.String(), err)
	}
}

// stream runs go test and streams its events to r. Failed tests are recorded in r; stream returns an error only if go
// test failed in another way.
func (t invocation) stream(ctx context.Context, r *report) error {
	args := slices.Concat([]string{"go", "-C", t.module, "test", "-json"}, withRaceExemptions(t.flags), t.runFlags)
	if t.count > 0 {
		args = append(args, fmt.Sprint("-count=", t.count))
	}
	cmd, err := command(ctx, t.environment, append(args, t.packages...)...)
	if err != nil {
		return err
	}
	eventsFile, err := os.CreateTemp(r.dir, "events-*.json")
	if err != nil {
		return err
	}
	defer eventsFile.Close()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	name := t.String()
	end := r.begin(name)
	defer end()
	began := time.Now()
	sawFailure, err := t.read(r, io.TeeReader(events, eventsFile))
	if err != nil {
		_ = cmd.Cancel() // nobody reads its output any more
	}
	if waitErr := cmd.Wait(); waitErr != nil && !sawFailure {
		err = errors.Join(err, waitErr)
	}
	r.commandEnded(name, began, cmd.ProcessState)
	if sawFailure {
		r.explainFailures(ctx, eventsFile.Name())
	}
	if err != nil {
		return fmt.Errorf("%w\n%s", err, stderr.Bytes())
	}
	return nil
}

// read passes each event of go test -json to r. sawFailure reports whether any of the events was a failure, which
// explains a non-zero exit status.
func (t invocation) read(r *report, events io.Reader) (sawFailure bool, err error) {
	decoder := json.NewDecoder(events)
	for {
		var e event
		err := decoder.Decode(&e)
		if err == io.EOF {
			return sawFailure, nil
		}
		if err != nil {
			return sawFailure, fmt.Errorf("read the output of go test -json: %w", err)
		}
		sawFailure = sawFailure || e.Action == "fail"
		r.record(t, e)
	}
}
