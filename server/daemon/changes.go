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

// Change is a configuration that came while the server runs, with Parts.Origin for it.
type Change struct {
	config.Config
	Origin func(key string) string
}

// change puts what can change now in force; the rest waits for the next start.
func (s *coordinatorServer) change(c Change) {
	cfg := s.inForce.Load().Adopt(c.Config)
	s.inForce.Store(&Change{cfg, c.Origin})
	machine := machineOf(&cfg)
	s.machine.Store(&machine)
	s.gateway.SetLimits(gateway.Config{
		MaxConnections: cfg.MaxConnections, MaxRequests: cfg.MaxRequests, MaxApplicationRequests: cfg.MaxApplicationRequests,
		OverloadLatency: cfg.OverloadLatency,
	})
}

// machineOf is how a configuration has transactions decided.
func machineOf(cfg *config.Config) txn.Machine {
	// The coordinator adds and multiplies these waits, which a setting that means "never" would overflow.
	bounded := func(wait time.Duration) time.Duration { return min(wait, ext.MaxTimeout) }
	return txn.Machine{
		// An answer that comes at the last moment still comes in time.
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

// settings lists the settings in force for people.
func (s *coordinatorServer) settings() (all []operator.Setting) {
	now := *s.inForce.Load()
	for _, setting := range config.Settings(&now.Config) {
		from, origin := "", now.Origin
		if config.FromCentre(setting.Key) != config.AtOnce {
			origin = s.origin // a change waits for the next start
		}
		if origin != nil {
			from = origin(setting.Key)
		}
		value := protocol.HideCredentials(setting.String()) // the URL of a database may have them, as Java's drivers take it
		all = append(all, operator.Setting{Name: setting.Key, Value: value, From: from})
	}
	return all
}
