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
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// ours is the path of the root module; the others have their directory behind it.
const ours = "github.com/qiao-tx/qiao"

// longest are the packages that take longest. They start first, so that none of them runs
// alone at the end.
var longest = []string{
	"test/javaclient", "cmd/qiao", "server/console", "datasource/at", "test/sidebyside", "test/javatc", "test/faults",
	"storage/sqldb", "saga", "storage/replica", "samples/shop/play", "storage/redis", "datasource/xa", "test/compat",
	"samples/shop", "test/failover", "test/differential", "test/history", "server/gateway", "test/upgrade", "server/sim",
	"script/tidy", "script/mutants",
	"client/dubbo", "client/dubbomq", "client/rocketmq", "script/release", "client/naming/xds", "samples/orms", "samples/dubbo", // modules
}

// longestRun is how long the tests of one package may take before they count as hanging.
const longestRun = 40 * time.Minute

// tests is one run of go test.
type tests struct {
	// module is its directory.
	module   string
	packages []string
	// flags belong to what is tested: who repeats a failure gives them again. Speed has
	// the others.
	flags, speed []string
	environment  []string
	// count is how often each test runs; 0 is once, or not at all when it has passed and
	// nothing that it reads has changed.
	count int
}

// testAll is make integration. Tests mostly wait, so those of the core, of the rest of the root module and of the other modules
// begin at once; the checks only compute, and fill the gaps.
func testAll(ctx context.Context, r *report, _ []string) error {
	modules, err := findModules()
	if err != nil {
		return err
	}
	packages, err := list(ctx, "./...")
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { check(ctx, r, byModule(r, modules, []string{"./..."})) })
	environment, err := prepare(ctx, r, startServers)
	if err != nil {
		return err
	}
	others := make(chan string, len(modules))
	for _, m := range longestFirst(slices.Clone(modules[1:])) {
		others <- m
	}
	close(others)
	testOthers := func() {
		for m := range others {
			testBeside(ctx, r, tests{module: m, packages: []string{"./..."}, environment: environment})
		}
	}
	running.Go(testOthers)
	rest, core := divideCore(packages)
	for _, t := range []tests{
		{module: ".", packages: core, flags: raceDetector(r), environment: environment},
		{module: ".", packages: rest, environment: environment},
	} {
		running.Go(func() {
			testRoot(ctx, r, t, 1)
			testOthers()
		})
	}
	r.notRun("NOT RUN: the race detector in the other modules and in " + strings.Join(peripheral, ", ") + ": make race runs it")
	return nil
}

// testRaces is make race: the tests of all concurrent packages with the race detector, for which each library is compiled again.
func testRaces(ctx context.Context, r *report, _ []string) error {
	modules, err := findModules()
	if err != nil {
		return err
	}
	packages, err := list(ctx, "./...")
	if err != nil {
		return err
	}
	environment, err := prepare(ctx, r, startServers)
	if err != nil {
		return err
	}
	race := []string{"-race"}
	_, concurrent := divide(packages)
	testRoot(ctx, r, tests{module: ".", packages: concurrent, flags: race, environment: environment, count: 1}, 2)
	for _, m := range modules[1:] {
		if flags := testenv.RaceFlags(m, race); flags != nil {
			testBeside(ctx, r, tests{module: m, packages: []string{"./..."}, flags: flags, environment: environment, count: 1})
		}
	}
	return nil
}

// testBeside runs tests one package after the other, as others run at the same time.
func testBeside(ctx context.Context, r *report, t tests) {
	t.speed = []string{"-vet=off", fmt.Sprint("-timeout=", longestRun), "-p=1"}
	t.run(ctx, r)
}

// prepare starts the servers that the tests share, if any, and links the program that many of them
// run. It returns the environment that names them, and that tells what else has changed.
func prepare(ctx context.Context, r *report, servers func() ([]string, error)) (environment []string, err error) {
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
	races := r.path("races-of-others")
	err = errors.Join(err, os.WriteFile(races, []byte(testenv.RacesOfOthers), 0o644))
	// With the race detector each process would sleep for a second at its end.
	environment = append(environment, "GORACE=atexit_sleep_ms=0 suppressions="+races+" "+os.Getenv("GORACE"), testenv.TreeVariable+"="+tree)
	return append(environment, programs...), err
}

// startServers returns the environment of the integration tests.
func startServers() (environment []string, err error) {
	environment, err = testenv.StartShared()
	return append(environment, integration), err
}

const integration = testenv.IntegrationVariable + "=1"

// buildProgram returns the variables that name copies of the program, which stay as they
// are. The program itself stays, too, so that go need not link it again.
func buildProgram(ctx context.Context, r *report) (environment []string, text string, err error) {
	built := filepath.Join(r.dir+"-program", "qiao")
	if text, err = output(ctx, "go", "build", "-trimpath", "-buildvcs=false", "-o", built, "./cmd/qiao"); err != nil {
		return nil, text, err
	}
	server, err := serverHash(ctx)
	if err != nil {
		return nil, "", err
	}
	whole, err := fileHash(built)
	if err != nil {
		return nil, "", err
	}
	for variable, hash := range map[string]string{testenv.QiaoVariable: "server-" + server, testenv.DemoVariable: "demo-" + whole} {
		path, failed := copyOf(built, hash)
		err = errors.Join(err, failed)
		environment = append(environment, variable+"="+path)
	}
	return environment, "", err
}

// copyOf names the copy of a program by what a test uses of it, as KIND-HASH, so that the
// test runs again after a change of that. The copy of an earlier run stays if it has the same
// name: when a test starts a program that is newer than its last result, go test takes that
// for a change. Others of the kind are removed.
func copyOf(program, name string) (path string, err error) {
	path = program + "-" + name
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	kind, _, _ := strings.Cut(name, "-")
	earlier, err := filepath.Glob(program + "-" + kind + "-*")
	for _, name := range earlier {
		err = errors.Join(err, os.Remove(name))
	}
	content, failed := os.ReadFile(program)
	if err = errors.Join(err, failed); err != nil {
		return "", err
	}
	partial := program + "-partial"
	return path, errors.Join(os.WriteFile(partial, content, 0o755), os.Rename(partial, path))
}

// list returns the lines of go list, which are import paths of packages unless args say
// otherwise.
func list(ctx context.Context, args ...string) (packages []string, err error) {
	cmd := exec.CommandContext(ctx, "go", append([]string{"list"}, args...)...)
	text, err := cmd.Output()
	var ended *exec.ExitError
	if errors.As(err, &ended) {
		err = fmt.Errorf("%s: %w\n%s", cmd, err, ended.Stderr)
	}
	return strings.FieldsFunc(string(text), func(c rune) bool { return c == '\n' }), err
}

func longestFirst(packages []string) []string {
	rank := func(p string) int {
		if i := slices.Index(longest, path.Clean(shortName(p))); i >= 0 {
			return i
		}
		return len(longest)
	}
	slices.SortStableFunc(packages, func(a, b string) int { return rank(a) - rank(b) })
	return packages
}

// run tells the report what happens.
func (t tests) run(ctx context.Context, r *report) {
	if err := t.follow(ctx, r); err != nil {
		r.broken("go test in "+t.module, err)
	}
}

func (t tests) follow(ctx context.Context, r *report) error {
	args := slices.Concat([]string{"go", "-C", t.module, "test", "-json"}, withLibraries(t.flags), t.speed)
	if t.count > 0 {
		args = append(args, fmt.Sprint("-count=", t.count))
	}
	cmd, err := command(ctx, t.environment, append(args, t.packages...)...)
	if err != nil {
		return err
	}
	var complaints bytes.Buffer
	cmd.Stderr = &complaints
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	name := strings.Join(slices.Concat([]string{"go test"}, t.flags, []string{"in", t.module}), " ")
	compiling := r.begin(name)
	defer compiling()
	began := time.Now()
	told, err := t.read(r, events)
	if err != nil {
		_ = cmd.Cancel() // nobody reads on
	}
	if ended := cmd.Wait(); ended != nil && !told {
		err = errors.Join(err, ended)
	}
	r.commandEnded(name, began, cmd.ProcessState)
	if err != nil {
		return fmt.Errorf("%w\n%s", err, complaints.Bytes())
	}
	return nil
}

// read hands each event on. Told is whether one of them is of a package that failed.
func (t tests) read(r *report, events io.Reader) (told bool, err error) {
	lines := json.NewDecoder(events)
	for {
		var e event
		switch err := lines.Decode(&e); {
		case err == io.EOF:
			return told, nil
		case err != nil:
			return told, fmt.Errorf("read what go test -json writes: %w", err)
		}
		told = told || e.Action == "fail"
		if err := r.event(t, e); err != nil {
			return told, err
		}
	}
}
