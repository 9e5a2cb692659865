package daemon

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/internal/elected"
	"github.com/qiao-tx/qiao/storage/replica"
)

var rewrite = flag.Bool("rewrite", false, "write the table of metrics into the documentation")

const monitoring = "../../script/monitoring/"

// published is a metric as /metrics describes it.
type published struct{ name, help string }

var helpLine = regexp.MustCompile(`(?m)^# HELP (qiao_\w+) (.*)$`)

// allMetrics returns the metrics of a running server, and the metrics that only nodes of a cluster or of an election publish.
func allMetrics(t *testing.T) (all []published) {
	cfg := config.Default()
	cfg.Listen = "127.0.0.1:0"
	cfg.Data = t.TempDir()
	cfg.PortFile = filepath.Join(t.TempDir(), "port")
	ended := make(chan error, 1)
	go func() { ended <- Run(t.Context(), cfg, slog.New(slog.DiscardHandler), Parts{OpenStore: OpenEmbedded}) }()
	t.Cleanup(func() { assert.NoError(t, <-ended) })
	var address []byte
	require.Eventually(t, func() bool {
		address, _ = os.ReadFile(cfg.PortFile)
		return len(address) > 0
	}, patience, time.Millisecond)
	answer, err := http.Get("http://" + strings.TrimSpace(string(address)) + "/metrics")
	require.NoError(t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	for _, m := range helpLine.FindAllStringSubmatch(string(text), -1) {
		all = append(all, published{m[1], m[2]})
	}
	r := prometheus.NewRegistry()
	r.MustRegister(clusterMetrics(func() replica.Role { return replica.Role{} })...)
	r.MustRegister(electionMetrics("", func() elected.Status { return elected.Status{} })...)
	families, err := r.Gather()
	require.NoError(t, err)
	for _, f := range families {
		all = append(all, published{f.GetName(), f.GetHelp()})
	}
	return all
}

type alertRule struct {
	Alert, Expr string
	Annotations struct{ Summary, Remedy string }
}

func alertRules(t *testing.T) []alertRule {
	text, err := os.ReadFile(monitoring + "alerts.yml")
	require.NoError(t, err)
	var file struct {
		Groups []struct{ Rules []alertRule }
	}
	require.NoError(t, yaml.Unmarshal(text, &file))
	var all []alertRule
	for _, group := range file.Groups {
		all = append(all, group.Rules...)
	}
	return all
}

// The documentation lists every metric with its alerts. The alerts and the dashboard use only metrics that exist.
func TestDocumentationListsAllMetrics(t *testing.T) {
	const (
		path  = "../../docs/monitoring.md"
		begin = "<!-- metrics: written by make docs -->\n"
		end   = "<!-- end of metrics -->"
	)
	all := allMetrics(t)
	alerts := alertRules(t)
	var table strings.Builder
	table.WriteString("| Metric | What it tells | Alert |\n|---|---|---|\n")
	known := map[string]bool{} // the SDK's metrics are selected by patterns, which test/alerts checks
	for _, m := range all {
		known[m.name] = true
		var of []string
		for _, a := range alerts {
			if regexp.MustCompile(`\b` + m.name + `(_count)?\b`).MatchString(a.Expr) {
				of = append(of, "`"+a.Alert+"`")
			}
		}
		fmt.Fprintf(&table, "| `%s` | %s | %s |\n", m.name, m.help, strings.Join(of, ", "))
	}
	names := regexp.MustCompile(`\bqiao_\w+`)
	for _, a := range alerts {
		for _, name := range names.FindAllString(a.Expr, -1) {
			require.True(t, known[strings.TrimSuffix(name, "_count")], "alert %s uses %s, which no server publishes", a.Alert, name)
		}
	}
	for title, query := range dashboardQueries(t) {
		for _, name := range names.FindAllString(query, -1) {
			require.True(t, known[strings.TrimSuffix(name, "_bucket")], "the panel %s uses %s, which no server publishes", title, name)
		}
	}
	page, err := os.ReadFile(path)
	require.NoError(t, err)
	before, rest, ok := strings.Cut(string(page), begin)
	require.True(t, ok)
	written, after, ok := strings.Cut(rest, end)
	require.True(t, ok)
	if *rewrite {
		require.NoError(t, os.WriteFile(path, []byte(before+begin+table.String()+end+after), 0o644))
		return
	}
	require.Equal(t, table.String(), written, "docs/monitoring.md is stale: run make docs")
}

// dashboardQueries returns the queries of the Grafana dashboard, keyed by panel and legend.
func dashboardQueries(t *testing.T) map[string]string {
	text, err := os.ReadFile(monitoring + "dashboard.json")
	require.NoError(t, err)
	var board struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	require.NoError(t, json.Unmarshal(text, &board))
	queries := map[string]string{}
	for _, p := range board.Panels {
		for _, target := range p.Targets {
			queries[p.Title+"/"+target.LegendFormat] = target.Expr
		}
	}
	require.NotEmpty(t, queries)
	return queries
}

// Prometheus accepts the alert rules and the dashboard's queries, and the alerts fire when they should.
func TestPrometheusTakesTheRules(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		testenv.Missing(t, "promtool", "apt-get install prometheus")
	}
	check := func(dir string, args ...string) {
		cmd := exec.CommandContext(t.Context(), promtool, args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	check(monitoring, "test", "rules", "alerts_test.yml", "alerts_days_test.yml")

	// Check the dashboard's queries too, by turning them into recording rules. Replace the variables that Grafana would
	// fill in.
	type record struct{ Record, Expr string }
	var rules []record
	for _, query := range dashboardQueries(t) {
		query = strings.NewReplacer("$__rate_interval", "1m", "$job", "tc").Replace(query)
		rules = append(rules, record{fmt.Sprintf("panel:%d", len(rules)), query})
	}
	text, err := yaml.Marshal(map[string]any{"groups": []any{map[string]any{"name": "dashboard", "rules": rules}}})
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "dashboard.yml"), text, 0o600))
	check(dir, "check", "rules", "dashboard.yml")
}

func TestMonitoringKeepsNamespacesApart(t *testing.T) {
	for _, a := range alertRules(t) {
		jobs := strings.Count(a.Expr, "job") - strings.Count(a.Expr, "exported_job")
		require.Equal(t, jobs, strings.Count(a.Expr, "namespace, job"), a.Alert)
	}
	for title, query := range dashboardQueries(t) {
		require.Equal(t, strings.Count(query, "$job"), strings.Count(query, "$namespace"), title)
	}
}

func TestEveryAlertNamesItsRemedy(t *testing.T) {
	page, err := os.ReadFile("../../docs/monitoring.md")
	require.NoError(t, err)
	for _, a := range alertRules(t) {
		require.NotEmpty(t, a.Annotations.Remedy, a.Alert)
		require.Contains(t, string(page), "`"+a.Alert+"`")
	}
}
