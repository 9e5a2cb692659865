package tm

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/safeguard"
)

// DegradeCheck configures a fallback for coordinator outages, like Seata's client.tm.degradeCheck. When several
// requests in a row fail because no coordinator responds, the Manager becomes degraded: Run calls its function without
// a global transaction, so that the service stays available. When a coordinator responds again, Run automatically goes
// back to using global transactions.
//
// Work done in degraded mode is not atomic across services, and cannot be rolled back. Use DegradeCheck only where
// availability matters more. Never use it with TCC, whose Try refuses to run outside of a transaction. A Run inside an
// existing transaction still joins that transaction, and Begin never degrades.
type DegradeCheck struct {
	// AllowTimes is the number of consecutive failures that start degraded mode, and the number of consecutive
	// responses that end it. The default is 10, as in Seata.
	AllowTimes int
	// Period is the interval between probes. A probe begins and commits an empty transaction. The default is 2 s, as in
	// Seata.
	Period time.Duration
}

func (d DegradeCheck) withDefaults() DegradeCheck {
	if d.AllowTimes <= 0 {
		d.AllowTimes = 10
	}
	if d.Period <= 0 {
		d.Period = 2 * time.Second
	}
	return d
}

// degradeTracker implements DegradeCheck. It counts failures and responses to decide whether the Manager is degraded. A
// nil *degradeTracker never degrades.
type degradeTracker struct {
	cfg DegradeCheck
	log *slog.Logger

	mu       sync.Mutex
	degraded bool
	// streak counts consecutive failures, or consecutive responses while degraded.
	streak int
}

func newDegradeTracker(check *DegradeCheck, log *slog.Logger) *degradeTracker {
	if check == nil {
		return nil
	}
	return &degradeTracker{cfg: check.withDefaults(), log: log}
}

// isDegraded reports whether the Manager is in degraded mode.
func (d *degradeTracker) isDegraded() bool {
	if d == nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.degraded
}

// record counts the result of a request made with ctx, and enters or leaves degraded mode when the streak reaches
// AllowTimes. Any response from a coordinator counts as a success, even a refusal. The result is ignored if ctx has
// ended, because a caller that gives up proves nothing about the coordinator.
func (d *degradeTracker) record(ctx context.Context, err error) {
	if d == nil || ctx.Err() != nil {
		return
	}
	answered := !errors.Is(err, ErrUnavailable) || errors.Is(err, safeguard.ErrIndependentCoordinators)
	d.mu.Lock()
	defer d.mu.Unlock()
	// A response in normal mode, or a failure in degraded mode, is no reason to switch modes.
	confirmsCurrentMode := answered != d.degraded
	if confirmsCurrentMode {
		d.streak = 0
		return
	}
	d.streak++
	if d.streak < d.cfg.AllowTimes {
		return
	}
	d.streak = 0
	d.degraded = !d.degraded
	if d.degraded {
		d.log.Warn("no coordinator answers: from now on Run works WITHOUT global transactions", "failures", d.cfg.AllowTimes)
	} else {
		d.log.Warn("a coordinator answers again: Run works with global transactions", "answers", d.cfg.AllowTimes)
	}
}

// Degraded reports whether Run currently works without global transactions. See DegradeCheck.
func (m *Manager) Degraded() bool { return m.degrade.isDegraded() }

// Probe checks the coordinator once every DegradeCheck.Period until ctx ends. Package client calls it. If
// Config.DegradeCheck is nil, Probe returns immediately.
func (m *Manager) Probe(ctx context.Context) {
	if m.degrade == nil {
		return
	}
	ticker := time.NewTicker(m.degrade.cfg.Period)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		m.degrade.record(ctx, m.probe(ctx))
	}
}

// probe begins and commits an empty transaction, to test whether a coordinator responds.
func (m *Manager) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.degrade.cfg.Period)
	defer cancel()
	x, err := m.coordinator.Begin(ctx, "degradeCheck", DefaultTimeout)
	if err != nil {
		return err
	}
	_, err = m.coordinator.Commit(ctx, x)
	return err
}
