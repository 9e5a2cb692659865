package daemon

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/config"
)

// Operators see the settings that are in effect, each with its source. A change that needs a restart is not shown.
func TestAChangedSettingThatWaitsIsNotShown(t *testing.T) {
	from := func(place string) func(string) string { return func(string) string { return place } }
	cfg := config.Default()
	s := &coordinatorServer{origin: from("default")}
	next := cfg
	next.RetryAfter = time.Second
	next.AnswerTimeout = time.Minute
	s.currentConfig.Store(&Change{cfg.Adopt(next), from("qiao.yaml:1")})
	shown := make(map[string]string)
	for _, setting := range s.settings() {
		shown[setting.Name] = setting.Value + " from " + setting.From
	}
	require.Equal(t, "1s from qiao.yaml:1", shown["retry-after"])
	require.Equal(t, "15s from default", shown["answer-timeout"])
}

// The coordinator adds and multiplies these durations, so a huge value that means "never" must not overflow.
func TestTheLongestWaitsDoNotOverflow(t *testing.T) {
	cfg := config.Default()
	cfg.AnswerTimeout = math.MaxInt64
	cfg.RetryAfter = math.MaxInt64
	cfg.RetryMax = math.MaxInt64
	require.NoError(t, cfg.Validate())
	m := machineOf(&cfg)
	for _, millis := range []int64{m.AnswerMillis, m.RetryMillis, m.RetryMaxMillis} {
		require.InDelta(t, ext.MaxTimeout.Milliseconds(), millis, 5000)
	}
}
