package alerts

import (
	"cmp"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.yaml.in/yaml/v3"

	"github.com/qiao-tx/qiao/internal/testing/bubble"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

const (
	rulesFile      = "../../script/monitoring/alerts.yml"
	scrapeInterval = 30 * time.Second
)

// TestMain exports the SDK's metrics as docs/monitoring.md describes. The metrics are global to the process, so no test
// may run in parallel.
func TestMain(m *testing.M) {
	exporter, err := prometheus.New()
	if err != nil {
		log.Fatal(err)
	}
	otel.SetMeterProvider(metric.NewMeterProvider(metric.WithReader(exporter)))
	os.Exit(m.Run())
}

// recording holds the samples that Prometheus would have stored.
type recording struct {
	// series holds the values of each time series, keyed by the number of the scrape.
	series  map[string]map[int]string
	scrapes int
}

var sampleLine = regexp.MustCompile(`(?m)^(qiao_\w+|up)(?:\{(.*)\})? (\S+)$`)

// add records the scraped metrics page of one target.
func (r *recording) add(job, page string) {
	for _, m := range sampleLine.FindAllStringSubmatch(page, -1) {
		name := fmt.Sprintf(`%s{job=%q,instance="%s-1",%s}`, m[1], job, job, m[2])
		if r.series[name] == nil {
			r.series[name] = map[int]string{}
		}
		r.series[name][r.scrapes] = m[3]
	}
}

func scrapeServer(t *testing.T, s *bubble.Server) string {
	response, err := s.HTTP().Get("http://" + bubble.Address + "/metrics")
	if err != nil {
		return "up 0"
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, response.StatusCode)
	return string(page) + "\nup 1"
}

func scrapeApplication(t *testing.T) string {
	response := httptest.NewRecorder()
	promhttp.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	require.Equal(t, http.StatusOK, response.Code, response.Body.String())
	return response.Body.String() + "\nup 1"
}

// now returns the time of the last scrape, as promtool counts it.
func (r *recording) now() time.Duration { return time.Duration(r.scrapes-1) * scrapeInterval }

type object = map[string]any

// input returns the time series that the rules refer to, in promtool's notation.
func (r *recording) input(rules string) (input []object) {
	for series, byScrape := range r.series {
		if name, _, _ := strings.Cut(series, "{"); !strings.Contains(strings.ReplaceAll(rules, "[._]", "_"), name) {
			continue
		}
		var values []string
		for i := range r.scrapes {
			missing := "_"
			if byScrape[i-1] != "" {
				missing = "stale"
			}
			values = append(values, cmp.Or(byScrape[i], missing))
		}
		input = append(input, object{"series": series, "values": strings.Join(values, " ")})
	}
	return input
}

// alert describes an alert that a test expects to fire.
type alert struct {
	name, resource string
	// remedy is text that the alert's annotation must contain.
	remedy string
}

// expectation lists exactly the alerts that must match a selector at a given time.
type expectation struct {
	selector string
	at       time.Duration
	alerts   []alert
}

const (
	firing    = `ALERTS{alertstate="firing"}`
	everFired = `last_over_time(` + firing + `[1d])`
)

func findPromtool(t *testing.T) string {
	testenv.Integration(t)
	path, err := exec.LookPath("promtool")
	if err != nil {
		testenv.Missing(t, "promtool", "apt-get install prometheus")
	}
	return path
}

// evaluate runs all shipped rules over the recording.
func (r *recording) evaluate(t *testing.T, promtool string, expectations []expectation) {
	rules, err := os.ReadFile(rulesFile)
	require.NoError(t, err)
	var queries []object
	for _, e := range expectations {
		var samples []object
		for _, a := range e.alerts {
			require.Contains(t, remedyOf(t, rules, a.name), a.remedy)
			labels := fmt.Sprintf("alertname=%q", a.name)
			if a.resource != "" {
				labels += fmt.Sprintf(",resource=%q", a.resource)
			}
			samples = append(samples, object{"labels": "{" + labels + "}", "value": 1})
		}
		queries = append(queries, object{
			"expr": "count by (alertname, resource) (" + e.selector + ")", "eval_time": e.at.String(), "exp_samples": samples,
		})
	}
	test, err := yaml.Marshal(object{
		"rule_files": []string{"alerts.yml"}, "evaluation_interval": scrapeInterval.String(),
		"tests": []object{{"interval": scrapeInterval.String(), "input_series": r.input(string(rules)), "promql_expr_test": queries}},
	})
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), promtool, "test", "rules", "test.yml")
	cmd.Dir = t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(cmd.Dir, "alerts.yml"), rules, 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(cmd.Dir, "test.yml"), test, 0o600))
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s\n%s", out, test)
}

func remedyOf(t *testing.T, rules []byte, name string) string {
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert       string
				Annotations struct{ Remedy string }
			}
		}
	}
	require.NoError(t, yaml.Unmarshal(rules, &file))
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			if rule.Alert == name {
				return rule.Annotations.Remedy
			}
		}
	}
	return ""
}
