package daemon

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/history"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/archive"
	"github.com/qiao-tx/qiao/storage/replica"
)

// Store is a store that can fail for good.
type Store interface {
	storage.Store
	// Failed is closed at the first storage error, Err then tells which.
	Failed() <-chan struct{}
	Err() error
}

// Opened is a store with what a coordinator has to know of it.
type Opened struct {
	Store    Store
	WorkerID int
	// Worker is asked instead where the worker id may change.
	Worker func() int
	// Sole: no other coordinator uses it.
	Sole bool
	// Node is the store of a node of a cluster, or nil.
	Node *replica.Store
	// Place names it for people.
	Place string
	// Archive, if not nil, returns the place for the history in a store that servers share.
	Archive func() archive.Store

	// history is that of the embedded store.
	history *history.History
	// certificates are those that the store of a cluster uses, for the rest of the server.
	certificates *certs.Source
}

// Parts are what a program chooses for its servers: it links no store and no registry
// that it does not name.
type Parts struct {
	// OpenStore opens the store of a configuration for the coordinator at an address.
	OpenStore func(ctx context.Context, cfg *config.Config, address string, logger *slog.Logger) (Opened, error)
	// OpenRegistry makes the registry of a configuration, or returns nil. Nil: there is
	// none.
	OpenRegistry func(cfg *config.Config, logger *slog.Logger) (Registry, error)
	// Origin reports who set a key of the configuration, for people who ask the server. Nil: that is not known.
	Origin func(key string) string
	// Follow, when not nil, calls change with each new configuration until ctx ends, and then returns.
	Follow func(ctx context.Context, change func(Change))
	// Warnings are what somebody has to do about the configuration before the next start. Nil: there are none.
	Warnings func() []operator.Warning
}

// OpenEmbedded opens the default store, for Parts.
func OpenEmbedded(_ context.Context, cfg *config.Config, _ string, logger *slog.Logger) (Opened, error) {
	var source *certs.Source
	if cfg.Cluster.Nodes != "" {
		var err error
		if source, err = openCertificates(cfg, logger); err != nil {
			return Opened{}, err
		}
	}
	var observer replica.Observer
	finished := embeddedHistory(cfg, logger)
	if finished != nil {
		observer = finished
	}
	store, err := openLog(cfg, replica.Serve, source, observer, logger)
	if err != nil {
		return Opened{}, err
	}
	opened := Opened{Store: store, WorkerID: store.Identity().WorkerID, Sole: true, Place: cfg.Data, certificates: source, history: finished}
	if len(store.Members()) > 0 {
		opened.Sole, opened.Node = false, store
	}
	return opened, nil
}

// openLog opens the embedded log; the duty and the certificates are a cluster's.
func openLog(cfg *config.Config, duty replica.Duty, source *certs.Source, observer replica.Observer, logger *slog.Logger) (*replica.Store, error) {
	reserve := int64(cfg.DiskReserveMiB) << 20
	if reserve == 0 {
		reserve = -1 // none, for package replica
	}
	of, err := clusterOf(cfg, source)
	if err != nil {
		return nil, err
	}
	if of != nil {
		of.Duty = duty
	}
	return replica.Open(replica.Config{Dir: cfg.Data, Logger: logger, ReserveBytes: reserve, Cluster: of, Observer: observer})
}

const (
	// storePatience is how long a starting server waits for a store that is open and does not answer,
	// such as a database under load, before it gives up.
	storePatience = time.Minute
	storePause    = time.Second
)

func (s *coordinatorServer) startWhenStoreAnswers(ctx context.Context, c *coordinator.Coordinator) error {
	for began := time.Now(); ; {
		err := c.Start(ctx)
		if !errors.Is(err, storage.ErrUnavailable) || time.Since(began) > storePatience {
			return err
		}
		s.logger.Warn("the store does not answer; the server starts when it does", "error", err)
		if sleep.For(ctx, storePause) != nil {
			return err
		}
	}
}
