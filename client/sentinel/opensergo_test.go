package sentinel_test

import (
	"strings"
	"testing"

	"github.com/alibaba/sentinel-golang/core/circuitbreaker"
	"github.com/alibaba/sentinel-golang/core/flow"
	"github.com/alibaba/sentinel-golang/core/isolation"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/sentinel"
)

// openSergo returns a YAML text that has an object of every supported kind. In that text, it replaces part with by.
func openSergo(part, by string) string {
	text := `---
kind: RateLimitStrategy
metadata: {name: rate, labels: {app: order}}
spec: {metricType: RequestAmount, limitMode: Local, threshold: 10, statDuration: 5min}
---
kind: ConcurrencyLimitStrategy
metadata: {name: open}
spec: {maxConcurrency: 8, limitMode: Local}
---
kind: CircuitBreakerStrategy
metadata: {name: slow}
spec: {strategy: SlowRequestRatio, triggerRatio: '60%', statDuration: 30s, recoveryTimeout: 5s, minRequestAmount: 5, slowConditions: {maxAllowedRt: 500ms}}
---
kind: CircuitBreakerStrategy
metadata: {name: failing}
spec: {strategy: ErrorRequestRatio, triggerRatio: '100%', statDuration: 1h, recoveryTimeout: 1m, minRequestAmount: 1}
---
kind: FaultToleranceRule
metadata: {name: my-rule}
spec:
  targets: [{targetResourceName: refund}]
  strategies: [{name: rate}, {name: open, kind: ConcurrencyLimitStrategy}, {name: slow}, {name: failing}]
`
	text = strings.ReplaceAll(text, "---\nkind", "---\napiVersion: fault-tolerance.opensergo.io/v1alpha1\nkind")
	return strings.Replace(text, part, by, 1)
}

func TestOpenSergo(t *testing.T) {
	want := sentinel.Rules{
		Flow:      []flow.Rule{{ID: "rate", Resource: "refund", Threshold: 10, StatIntervalInMs: 300_000}},
		Isolation: []isolation.Rule{{ID: "open", Resource: "refund", Threshold: 8}},
		CircuitBreaker: []circuitbreaker.Rule{
			{Id: "slow", Resource: "refund", Strategy: circuitbreaker.SlowRequestRatio, Threshold: 0.6, StatIntervalMs: 30_000, RetryTimeoutMs: 5_000, MinRequestAmount: 5, MaxAllowedRtMs: 500},
			{Id: "failing", Resource: "refund", Strategy: circuitbreaker.ErrorRatio, Threshold: 1, StatIntervalMs: 3_600_000, RetryTimeoutMs: 60_000, MinRequestAmount: 1},
		},
	}
	for _, text := range []string{openSergo("", ""), openSergo("statDuration: 5min", "statDurationSeconds: 300")} {
		rules, err := sentinel.OpenSergo(text)
		require.NoError(t, err)
		assert.Equal(t, want, rules)
	}
	for _, none := range []string{"", "[]", "---\n---\n"} {
		rules, err := sentinel.OpenSergo(none)
		require.NoError(t, err, "%q", none)
		assert.Zero(t, rules)
	}
}

func TestWhatOpenSergoHasBesideIsRefusedWithItsName(t *testing.T) {
	for _, c := range []struct{ part, by, want string }{
		{"kind: RateLimitStrategy", "kind: ThrottlingStrategy", "ThrottlingStrategy rate: it has no counterpart here"},
		{"v1alpha1", "v2", `apiVersion "fault-tolerance.opensergo.io/v2"`},
		{"limitMode: Local", "limitMode: Global", `strategy rate: limitMode "Global" has no counterpart here`},
		{"threshold: 10, ", "", "threshold is missing"},
		{"threshold: 10", "burst: 10", "RateLimitStrategy rate: field burst not found"},
		{"5min", "5 minutes", `statDuration "5 minutes": want a time such as`},
		{"5min", "50d", "at most 49 days"},
		{"RequestAmount", "Bytes", `metricType "Bytes": want RequestAmount`},
		{"maxConcurrency: 8", "maxConcurrency: 0", "maxConcurrency: want at least 1"},
		{"60%", "0%", `triggerRatio "0%": want 1% to 100%`},
		{"SlowRequestRatio", "Random", `strategy slow: strategy "Random"`},
		{"minRequestAmount: 1}", "minRequestAmount: 1, errorConditions: {errorType: IO}}", "Guard.Counts tells which errors count"},
		{"name: failing", "name: slow", "CircuitBreakerStrategy slow is there twice"},
		{"[{name: rate}", "[{name: lost}", "lost: 0 in the text have this name"},
		{"{name: open}", "{name: rate}", "2 in the text have this name"},
		{"[{targetResourceName: refund}]", "[]", "FaultToleranceRule my-rule: want targets and strategies"},
		{"  targets:", "  fallbackAction: page\n  targets:", "fallbackAction page has no counterpart here"},
		{"metadata: {name: open}\nspec", "metadata: {name: open}\nstatus", "ConcurrencyLimitStrategy open: spec is missing"},
		{"---", "{", "yaml:"},
	} {
		rules, err := sentinel.OpenSergo(openSergo(c.part, c.by))
		assert.ErrorContains(t, err, c.want)
		assert.Zero(t, rules)
	}
}
