//go:build unix

package main

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/scrape"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/samples/shop/play"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

var (
	nginxOrders = flag.Int("orders", 200, "the orders of each run behind nginx")
	nginxModes  = flag.String("modes", "at", "the modes of the runs behind nginx: at, tcc or xa, with commas")
)

func TestBehindNginx(t *testing.T) {
	testenv.Integration(t)
	qiao := testenv.QiaoProgram(t)
	for mode := range strings.SplitSeq(*nginxModes, ",") {
		testenv.Together(t, map[string]func(*testing.T){
			mode + " checked": func(t *testing.T) {
				r := nginxRun{qiao: qiao, mode: mode, faulty: true}
				require.NoError(t, r.run(t))
				t.Log(r.doctor)
			},
			mode + " unchecked": func(t *testing.T) {
				r := nginxRun{qiao: qiao, mode: mode, faulty: true, unchecked: true}
				require.ErrorIs(t, r.run(t), play.ErrInconsistent)
				orphan := string(ext.HazardOrphan)
				report := regexp.MustCompile(".*" + orphan + ".*").FindString(r.logs["order"])
				assert.Regexp(t, `127\.0\.0\.1:\d+:\d+`, report, "the XID")
				assert.Contains(t, report, "client.CheckedCommits", "the remedy")
				assert.Positive(t, r.hazards)
				assert.Contains(t, r.doctor, orphan)
				t.Log(report)
			},
			mode + " without faults": func(t *testing.T) {
				r := nginxRun{qiao: qiao, mode: mode}
				require.NoError(t, r.run(t))
				assert.Zero(t, r.hazards, r.doctor)
				for name, log := range r.logs {
					assert.NotContains(t, log, "hazard", name)
				}
			},
		})
	}
}

// nginxRun holds the settings and the results of one run of the shop behind nginx.
type nginxRun struct {
	qiao, mode        string
	faulty, unchecked bool

	// inspect fills the remaining fields with Qiao's reports.
	hazards float64
	doctor  string
	logs    map[string]string // by process name
}

// run places the orders, and returns the result of the final audit. The audit also compares the databases with the
// response that each customer received.
func (r *nginxRun) run(t *testing.T) error {
	var out strings.Builder
	n := &network{t: t, faulty: r.faulty}
	err := play.RunCrowd(t.Context(), play.Crowd{
		Orders: *nginxOrders, Customers: 4, Mode: service.Mode(r.mode), NoKill: !r.faulty, Via: n.via, Out: &out,
		Inspect: func(coordinator, dir string) { r.inspect(t, coordinator, dir) },
		Programs: play.Programs{
			Coordinator:  []string{r.qiao, "child", "server"},
			Go:           []string{os.Args[0], retryingService, "--unchecked=" + strconv.FormatBool(r.unchecked)},
			StartTimeout: testenv.StartTimeout,
		},
	})
	faults := map[string]int64{
		"kills":          int64(strings.Count(out.String(), "kill -9")),
		"lost replies":   n.lostReplies.Load(),
		"late requests":  n.lateRequests.Load(),
		"nginx retries":  n.repeats.Load(),
		"client retries": int64(strings.Count(r.logs["order"], retried)),
	}
	// Under XA, the branch of the first call keeps the row locked, so a repeated call cannot succeed.
	if r.mode != "xa" {
		faults["successful client retries"] = int64(strings.Count(r.logs["order"], retried+"<nil>"))
	}
	_, books, _ := strings.Cut(out.String(), "\n\n")
	t.Logf("%d calls, %.0f hazards, faults: %v\n%.1500s", n.calls.Load(), r.hazards, faults, books)
	assert.Regexp(t, `committed +[1-9]\d`, books, "books with hardly an order prove nothing")
	if r.faulty {
		for fault, count := range faults {
			assert.Positive(t, count, fault)
		}
	}
	for name, log := range r.logs {
		assert.NotRegexp(t, "DATA RACE|panic", log, name)
	}
	return err
}

func (r *nginxRun) inspect(t *testing.T, coordinator, dir string) {
	t.Cleanup(func() { // the shop does not remove its files if the books are inconsistent
		if !t.Failed() {
			assert.NoError(t, os.RemoveAll(dir))
		}
	})
	// The error is ignored, because qiao doctor may exit with an error status when it has findings.
	findings, _ := exec.CommandContext(t.Context(), r.qiao, "doctor", "--server", coordinator).CombinedOutput()
	r.doctor += string(findings)
	r.logs = map[string]string{}
	for _, name := range append([]string{"coordinator"}, service.Names...) {
		log, err := os.ReadFile(filepath.Join(dir, name+".log"))
		assert.NoError(t, err)
		r.logs[name] = string(log)
	}
	metrics, err := scrape.Fetch(t.Context(), "http://"+coordinator+"/metrics")
	assert.NoError(t, err)
	r.hazards += metrics["qiao_hazards_total"]
}
