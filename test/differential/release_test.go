//go:build unix

package differential

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/internal/testing/supported"
)

var (
	release   = flag.String("release", "", "`commit` with which TestNoRegressions compares the working tree")
	candidate = flag.String("candidate", "", "`commit` that takes the place of the working tree")
	perCaller = flag.Int("per-caller", 25, "global transactions of each caller of that comparison")
	caseLimit = flag.Duration("case-timeout", 4*time.Second, "time after which the statements of such a transaction count as stuck")
)

const serviceVariable = "QIAO_TEST_SERVICE"

// Every generated case that passes with a release must also pass with the working tree. Without -release, the test only
// checks that the comparison can detect a regression.
func TestNoRegressions(t *testing.T) {
	if os.Getenv(serviceVariable) != "" {
		serve(t)
		return
	}
	if *release == "" {
		sound := sdkVersion{buildService(t, ""), func(tx *Transaction) { tx.Timeout = time.Minute }}
		neverRollsBack := sdkVersion{sound.program, func(tx *Transaction) { tx.Timeout, tx.Commits = time.Minute, true }}
		require.Empty(t, regressions(t, deployments[0], sound, sound))
		require.NotEmpty(t, regressions(t, deployments[0], sound, neverRollsBack))
		return
	}
	limit := func(tx *Transaction) { tx.Timeout = *caseLimit }
	was, now := sdkVersion{buildService(t, *release), limit}, sdkVersion{buildService(t, *candidate), limit}
	for _, d := range deployments {
		t.Run(d.name, func(t *testing.T) {
			found := regressions(t, d, was, now)
			if len(found) > 0 { // a busy machine can make a case time out
				t.Logf("trying again because of %s", found[0])
				found = regressions(t, d, was, now)
			}
			if len(found) > 0 {
				t.Errorf("%d cases are right only with %s, such as:\n%s\nrepeat with:\n"+
					"  QIAO_INTEGRATION=1 go test ./test/differential -run '%s$' -release %[2]s -seed %[5]d -per-caller %d",
					len(found), *release, strings.Join(found[:min(len(found), *failures)], "\n"), t.Name(), *firstSeed, *perCaller)
			}
		})
	}
}

// sdkVersion is a program that runs a Service with one version of the SDK. adjust modifies each transaction before it
// is sent to that program.
type sdkVersion struct {
	program string
	adjust  func(*Transaction)
}

// buildService returns the path of a Service program that is built from commit, or from the working tree if commit is
// empty.
func buildService(t *testing.T, commit string) string {
	if commit == "" {
		self, err := os.Executable()
		require.NoError(t, err)
		return self
	}
	tree, err := supported.Checkout(t.Context(), "../..", commit)
	require.NoError(t, err)
	source, err := os.ReadFile("service_test.go")
	require.NoError(t, err)
	source = append(source, "func TestNoRegressions(t *testing.T) { serve(t) }\n"...)
	// An overlay adds the service to the commit's tree, which is shared and must not be written to.
	dir := t.TempDir()
	sourceFile := filepath.Join(dir, "service_test.go")
	require.NoError(t, os.WriteFile(sourceFile, source, 0o600))
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": {"service_test.go": sourceFile}})
	require.NoError(t, err)
	overlayFile := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(overlayFile, overlay, 0o600))
	program := filepath.Join(dir, "service.test")
	build := exec.CommandContext(t.Context(), "go", "-C", tree, "test", "-c", "-vet=off", "-overlay", overlayFile, "-o", program, "service_test.go")
	out, err := build.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return program
}

// regressions runs the same workloads with both versions, and describes the cases that pass only with the older
// version.
func regressions(t *testing.T, d deployment, was, now sdkVersion) (found []string) {
	oldDSN, oldDB := d.create(t)
	newDSN, newDB := d.create(t)
	workloads := make([]workload, d.callers)
	for i := range workloads {
		workloads[i] = newWorkload(t, d, oldDB, i, *perCaller)
		_, err := answersOf(t.Context(), newDB, workloads[i].setup)
		require.NoError(t, err)
	}
	wrongThen := was.run(t, d.connection(t, oldDSN, oldDB), oldDB, workloads)
	wrongNow := now.run(t, d.connection(t, newDSN, newDB), newDB, workloads)
	var first sync.Once
	for _, name := range slices.Sorted(maps.Keys(wrongNow)) {
		if wrongThen[name] == "" {
			found = append(found, name+": "+wrongNow[name])
		} else if !slices.ContainsFunc(slices.Concat(refusals, []error{meta.ErrNotATable}), func(refusal error) bool {
			return strings.Contains(wrongNow[name], refusal.Error())
		}) {
			first.Do(func() { t.Logf("%s fails with both versions: %s", name, wrongNow[name]) })
		}
	}
	checks := d.callers**perCaller + 1
	t.Logf("of %d checks, %d were right and %d are right", checks, checks-len(wrongThen), checks-len(wrongNow))
	require.True(t, len(found) > 0 || len(wrongNow) < checks*9/10, "too few cases work to compare anything: %.2000s", fmt.Sprint(wrongNow))
	return found
}

// run executes the workloads concurrently. It returns a description of each case that was refused or gave a wrong
// result, by the name of the case.
func (v sdkVersion) run(t *testing.T, c Connection, bare *sql.DB, workloads []workload) map[string]string {
	service, stop := v.start(t)
	defer stop()
	require.NoError(t, service.Call("Service.Open", c, nil))
	wrong := map[string]string{}
	var mu sync.Mutex
	var callers sync.WaitGroup
	for caller, w := range workloads {
		callers.Go(func() {
			const maxStuck = 3 // bounds the time for a version that hangs
			stuck := 0
			for i, c := range w.cases {
				v.adjust(&c.Transaction)
				began := time.Now()
				err := fmt.Errorf("not run after %d slow failures", maxStuck)
				if stuck < maxStuck {
					err = w.check(t.Context(), service, bare, c)
				}
				if err == nil {
					continue
				}
				if time.Since(began) >= c.Timeout/2 {
					stuck++
				}
				mu.Lock()
				wrong[fmt.Sprintf("case %03d of caller %d", i, caller)] = fmt.Sprintf("%v\n  %+v\n  after %v", err, c.Transaction, w.setup)
				mu.Unlock()
			}
		})
	}
	callers.Wait()
	var logged string
	require.NoError(t, service.Call("Service.Logged", true, &logged))
	if logged != "" {
		wrong["a message of the driver"] = logged
	}
	return wrong
}

func (w workload) check(ctx context.Context, service *rpc.Client, bare *sql.DB, c workloadCase) error {
	var answers []Answer
	if err := service.Call("Service.Run", c.Transaction, &answers); err != nil {
		return err
	}
	if got := describeAnswers(answers); got != c.answers {
		return fmt.Errorf("the answers are\n%sinstead of\n%s", got, c.answers)
	}
	rows, err := answersOf(ctx, bare, w.dump)
	if got := describeAnswers(rows); err == nil && got != c.rows {
		return fmt.Errorf("the tables hold\n%sinstead of\n%s", got, c.rows)
	}
	return err
}

func (v sdkVersion) start(t *testing.T) (service *rpc.Client, stop func()) {
	answers, theirs, err := os.Pipe()
	require.NoError(t, err)
	defer theirs.Close()
	var output bytes.Buffer
	cmd := exec.CommandContext(t.Context(), v.program, "-test.run=^TestNoRegressions$")
	cmd.Env, cmd.ExtraFiles = append(cmd.Environ(), serviceVariable+"=1"), []*os.File{theirs}
	cmd.Stdout, cmd.Stderr = &output, &output
	calls, err := cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	service = rpc.NewClient(duplex{answers, calls})
	return service, func() {
		defer answers.Close()
		require.NoError(t, service.Close())
		require.NoError(t, cmd.Wait(), "%s", &output)
	}
}
