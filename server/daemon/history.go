package daemon

import (
	"cmp"
	"log/slog"
	"path/filepath"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/history"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/archive"
	"github.com/qiao-tx/qiao/storage/archive/sqlite"
)

const (
	historyFile = "history.db"
	// The default size limits of the history of finished transactions, in MiB.
	historyOnDiskMiB, historyInRedisMiB = 256, 32
	// historyMarginMiB is the disk space that the history leaves free in addition to the disk reserve. It equals two
	// segments of the log.
	historyMarginMiB = 128
)

func historyConfig(cfg *config.Config, store archive.Store, logger *slog.Logger) history.Config {
	mib := historyOnDiskMiB
	if strings.EqualFold(cfg.StoreMode, "redis") {
		mib = historyInRedisMiB
	}
	h := cfg.History
	return history.Config{
		Archive: store, Keep: h.Keep, KeepFailed: h.KeepFailed, MaxBytes: int64(cmp.Or(h.MaxMiB, mib)) << 20, Logger: logger,
	}
}

// embeddedHistory returns a history that is stored in the data directory, or nil if the history is disabled. The
// embedded store opens it, reports finished transactions to it, and closes it.
func embeddedHistory(cfg *config.Config, logger *slog.Logger) *history.History {
	if !cfg.History.Enabled {
		return nil
	}
	file := sqlite.New(filepath.Join(cfg.Data, historyFile), int64(cfg.DiskReserveMiB+historyMarginMiB)<<20, logger)
	return history.New(historyConfig(cfg, file, logger))
}

// openHistory sets s.history. With a shared store it opens a history in that store, and returns it as the Recorder to
// which the coordinator must report finished transactions. It returns nil if there is no history, or if the embedded
// store records the transactions itself.
func (s *coordinatorServer) openHistory(opened *Opened) coordinator.Recorder {
	shared, ok := s.store.(storage.Shared)
	s.history = opened.history
	if s.history != nil {
		// Show each hazard (a sign that a transaction may not be atomic) in the
		// timeline of its transaction.
		s.hazards.Observe(s.history.Hazard)
	}
	if !ok || opened.Archive == nil || !s.cfg.History.Enabled {
		return nil
	}
	cfg := historyConfig(&s.cfg, opened.Archive(), s.logger)
	cfg.Node = s.address
	cfg.Nodes = shared.Nodes
	s.history = history.New(cfg)
	s.history.Open()
	s.hazards.Observe(s.history.Hazard)
	s.closeHistory = s.history.Close
	return s.history
}

// closeStore closes the store. It first closes a history that is kept in a shared store, because that history uses the
// store's connections.
func (s *coordinatorServer) closeStore() error {
	if s.closeHistory != nil {
		s.closeHistory()
	}
	return s.store.Close()
}

func historyMetrics(stats func() history.Stats) []prometheus.Collector {
	return []prometheus.Collector{
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "qiao_history_written_total", Help: "Finished transactions that this server has written to the history.",
		}, func() float64 { return float64(stats().Written) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "qiao_history_dropped_total", Help: "Finished transactions that this server could not write to the history.",
		}, func() float64 { return float64(stats().Dropped) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "qiao_history_bytes", Help: "Approximate size of the history.",
		}, func() float64 { return float64(stats().Bytes) }),
	}
}
