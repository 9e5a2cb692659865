package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The JSON field names are a contract with the scripts that parse the last line.
func TestBareBenchEndsWithOneLineOfFigures(t *testing.T) {
	t.Parallel()
	root := newRootCommand()
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetErr(new(bytes.Buffer))
	root.SetArgs([]string{"bench", "--bare", "--json", "--duration", "1s", "--concurrency", "4", "--dir", t.TempDir()})
	require.NoError(t, root.ExecuteContext(t.Context()))
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	var figures map[string]any
	require.NoError(t, json.Unmarshal([]byte(lines[len(lines)-1]), &figures))
	for _, name := range []string{
		"tx_per_s", "p50_ms", "p99_ms", "errors", "registered_total", "callbacks_total", "drain_s",
		"batches_per_tx", "server_cpu_s_per_1000tx", "server_rss_mb",
	} {
		require.IsType(t, 0.0, figures[name], name)
	}
	require.Positive(t, figures["tx_per_s"])
	require.Equal(t, figures["registered_total"], figures["callbacks_total"])
}

func TestAppBenchRunsOnItsOwnCoordinatorAndFiles(t *testing.T) {
	dir := t.TempDir()
	profile := filepath.Join(t.TempDir(), "cpu.pprof")
	t.Setenv("QIAO_CONFIG", filepath.Join(dir, "production.yaml")) // the coordinator must ignore this missing file, or it would not start
	root := newRootCommand()
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetErr(t.Output())
	root.SetArgs(append(strings.Fields("bench app --json --workload two-rows --mode at --concurrency 1 "+
		"--warmup 0 --duration 100ms --timeout 1m"), "--dir", dir, "--cpu-profile", profile))
	require.NoError(t, root.ExecuteContext(t.Context()))
	var report struct{ Results []map[string]any }
	require.NoError(t, json.Unmarshal(out.Bytes(), &report))
	require.Len(t, report.Results, 1)
	for _, name := range []string{
		"workload", "mode", "orders_per_s", "ratio", "p50_ms", "p99_ms", "declined", "failed",
		"allocations_per_order", "statements_per_order", "prepares_per_order", "bytes_per_order", "database_cpu_ms_per_order",
		"database_cpu_ratio",
	} {
		require.Contains(t, report.Results[0], name)
	}
	require.Positive(t, report.Results[0]["committed"])
	require.Equal(t, true, report.Results[0]["balanced"])
	require.FileExists(t, profile)
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestBenchNamesWhatIsWrong(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		args string
		want string
		code int
	}{
		{"bench --mode xa", "at, tcc or empty", exitUsage},
		{"bench --bare --target 127.0.0.1:1", "without --target", exitUsage},
		{"bench --dir x", "--bare only", exitUsage},
		{"bench --target 127.0.0.1:1", "is a server running there?", exitFailed},
		{"bench now", "takes no arguments", exitUsage},
		{"bench --callers 3", "unknown flag: --callers", exitUsage},
		{"bench app --workload sale", "want uncontended, flash-sale", exitUsage},
		{"bench app --mode saga", "want none, floor, at", exitUsage},
		{"bench app --duration -1s", "more than 0", exitUsage},
		{"bench app --rate -1", "--rate must not be negative", exitUsage},
		{"bench app --turns 0", "--turns must be at least 1", exitUsage},
		{"bench app --turns 1000", "leave each turn 10ms", exitUsage},
		{"bench app --rate 5 --duration 2s --turns 10", "fewer than 10 orders", exitUsage},
		{"bench app --dsn shop.db", "SQLite needs no --dsn", exitUsage},
		{"bench app --driver pgx", "need --dsn", exitUsage},
		{"bench app --token-file x", "--target only", exitUsage},
		{"bnch", `did you mean "qiao bench"?`, exitUsage},
	} {
		t.Run(test.args, func(t *testing.T) {
			args := strings.Fields(test.args)
			require.Equal(t, test.code, run(args))
			root := newRootCommand()
			root.SetArgs(args)
			require.ErrorContains(t, root.ExecuteContext(t.Context()), test.want)
		})
	}
}
