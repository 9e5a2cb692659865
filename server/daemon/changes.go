package daemon

import (
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/gateway"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
)

// Change holds a new configuration that arrived while the server is running. Its Origin reports where each setting came
// from, like [Parts.Origin].
type Change struct {
	config.Config
	Origin func(key string) string
}

// applyChange applies the settings of c that can change at run time. The other settings take effect at the next start.
func (s *coordinatorServer) applyChange(c Change) {
	cfg := s.currentConfig.Load().Adopt(c.Config)
	s.currentConfig.Store(&Change{cfg, c.Origin})
	machine := machineOf(&cfg)
	s.machine.Store(&machine)
	s.gateway.SetLimits(gateway.Config{
		MaxConnections: cfg.MaxConnections, MaxRequests: cfg.MaxRequests, MaxApplicationRequests: cfg.MaxApplicationRequests,
		OverloadLatency: cfg.OverloadLatency,
	})
}

// machineOf returns the transaction state machine with the timeouts and options that cfg specifies.
func machineOf(cfg *config.Config) txn.Machine {
	// The coordinator adds and multiplies these durations. Cap them, so that a huge value that is meant as "never" does
	// not overflow.
	bounded := func(wait time.Duration) time.Duration { return min(wait, ext.MaxTimeout) }
	return txn.Machine{
		// The extra 5 s let a response that arrives just before its timeout still count as in time.
		AnswerMillis:    (bounded(cfg.AnswerTimeout) + 5*time.Second).Milliseconds(),
		RetryMillis:     bounded(cfg.RetryAfter).Milliseconds(),
		RetryMaxMillis:  bounded(cfg.RetryMax).Milliseconds(),
		RetentionMillis: cfg.Kept().Milliseconds(),

		NotFoundGraceMillis: cfg.XANotFoundGrace.Milliseconds(),
		RollbackOnXAFailure: cfg.XAFailureRollsBack,
		Parallel:            cfg.ParallelBranches,
		MaxBranches:         cfg.MaxBranches,
	}.WithDefaults()
}

// settings lists the settings that are in effect, with the source of each, for display to operators.
func (s *coordinatorServer) settings() (all []operator.Setting) {
	current := *s.currentConfig.Load()
	for _, setting := range config.Settings(&current.Config) {
		from := ""
		origin := current.Origin
		if config.FromCentre(setting.Key) != config.AtOnce {
			origin = s.origin // This setting still has its value from startup.
		}
		if origin != nil {
			from = origin(setting.Key)
		}
		value := protocol.HideCredentials(setting.String()) // A JDBC-style database URL may contain a password.
		all = append(all, operator.Setting{Name: setting.Key, Value: value, From: from})
	}
	return all
}
