// Package settings reloads a running server's settings when its configuration file
// or its configuration centre (such as Nacos or Apollo) changes. It also creates the
// server's logger, whose level is one of those settings. The qiao command calls
// [Watch] before it starts the server.
package settings

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/cmd/qiao/internal/backends"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/daemon"
	"github.com/qiao-tx/qiao/server/operator"
)

// watcher holds a server's current settings, and passes changes on to the running server.
type watcher struct {
	follower centre.Follower // watches the configuration centre, if there is one
	log      *slog.Logger
	level    slog.LevelVar

	mu      sync.Mutex
	sources config.Sources // includes the centre's latest settings
	// started holds the settings with which the server started.
	started config.Config
	// loaded holds the latest valid settings.
	loaded *config.Loaded
	// reloadErr is the error from the latest reload of the file, or nil. While it is set, a restart of the server would
	// fail.
	reloadErr    error
	notifyServer func(daemon.Change) // passes new settings to the server; nil until it runs
}

// Watch creates the server's logger, and sets the hooks in parts that reload the settings. If *loaded names a
// configuration centre, Watch reads the centre and replaces *loaded with the merged settings. The caller must call done
// to close the connection to the centre.
func Watch(ctx context.Context, sources config.Sources, loaded **config.Loaded, parts *daemon.Parts) (log *slog.Logger, done func(), err error) {
	w := &watcher{sources: sources, loaded: *loaded, started: (*loaded).Config}
	done = func() {}
	w.log, err = NewLogger(&w.loaded.Config, &w.level)
	if err != nil {
		return nil, nil, err
	}
	parts.Follow = w.follow
	parts.Warnings = w.warnings
	if w.loaded.Centre.Address == "" {
		return w.log, done, nil
	}
	source, closeCentre, err := backends.OpenCentre(&w.loaded.Centre, w.log)
	if err != nil {
		return nil, nil, fmt.Errorf("config.centre: %w", err)
	}
	w.follower = centre.Follower{
		Source: source, Wanted: config.ForServer, Take: w.applyCentre, Logger: w.log,
		Memory: filepath.Join(w.loaded.Data, "configuration-centre.json"),
	}
	if err := w.follower.Start(ctx); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("config.centre: %w", err), closeCentre())
	}
	*loaded = w.loaded
	w.started = w.loaded.Config
	// The centre may have changed the log settings, so create the logger again.
	w.log, err = NewLogger(&w.loaded.Config, &w.level)
	return w.log, func() { _ = closeCentre() }, err // a close error does not matter at shutdown
}

// applyCentre reloads the configuration with new settings from the centre.
func (w *watcher) applyCentre(settings map[string]string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	sources := w.sources
	sources.Centre = settings
	sources.CentreName = w.follower.Source.String()
	return w.load(sources)
}

// reloadFile applies the current content of the configuration file. If that fails, it logs the error, unless the
// previous reload failed with the same error.
func (w *watcher) reloadFile() {
	w.mu.Lock()
	defer w.mu.Unlock()
	err := w.load(w.sources)
	if err != nil && (w.reloadErr == nil || w.reloadErr.Error() != err.Error()) {
		w.log.Error("the changed settings cannot be used: those in force stay, and this server could not start again", "error", err)
	}
	w.reloadErr = err
}

// load rereads all sources, so that their order of precedence is preserved. If the server is running, load logs the
// changes and passes the new settings to it. The caller must hold w.mu.
func (w *watcher) load(sources config.Sources) error {
	next, err := config.Load(sources)
	if err != nil {
		return err
	}
	before := w.loaded
	w.loaded = next
	w.sources = sources
	if w.notifyServer == nil {
		return nil
	}
	for _, warning := range next.Warnings {
		if !strings.Contains(strings.Join(before.Warnings, "\n"), warning) {
			w.log.Warn(warning)
		}
	}
	// config.Settings always lists the same settings in the same order, so the lists
	// can be compared by index. Only the settings marked AtOnce take effect without
	// a restart, whether they come from the centre or the file.
	old := config.Settings(&before.Config)
	for i, s := range config.Settings(&next.Config) {
		if old[i].String() == s.String() {
			continue
		}
		message := "a setting has changed"
		if config.FromCentre(s.Key) != config.AtOnce {
			message = "a setting has changed; the next start of this server uses it"
		}
		oldValue := protocol.HideCredentials(old[i].String())
		newValue := protocol.HideCredentials(s.String())
		w.log.Info(message, "setting", s.Key, "old", oldValue, "new", newValue, "from", next.Origin(s.Key))
	}
	w.notifyServer(daemon.Change{Config: next.Config, Origin: next.Origin})
	return w.level.UnmarshalText([]byte(next.LogLevel))
}

// follow implements daemon.Parts.Follow. It watches the file and the centre until
// ctx ends, and passes new settings to change.
func (w *watcher) follow(ctx context.Context, change func(daemon.Change)) {
	w.mu.Lock()
	w.notifyServer = change
	path := w.loaded.File
	w.mu.Unlock()
	var work sync.WaitGroup
	defer work.Wait()
	if path != "" {
		work.Go(func() { file.NewCentre(path).Watch(ctx, w.reloadFile) })
	}
	if w.follower.Source == nil {
		return
	}
	if err := os.MkdirAll(w.started.Data, 0o700); err != nil {
		// The follower saves a copy of the centre's settings in the data directory. Failure is not fatal, because a
		// server with an external store does not need the directory.
		w.log.Debug("the directory data cannot be made", "error", err)
	}
	w.follower.Run(ctx)
}

// warnings implements daemon.Parts.Warnings. It tells operators about invalid
// settings, and about changed settings that need a restart.
func (w *watcher) warnings() (all []operator.Warning) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.reloadErr != nil {
		all = append(all, operator.Warning{
			Found:  "the settings have changed, and this server could not start with them: " + w.reloadErr.Error(),
			Remedy: "correct them before it has to start again; until then it goes on with those in force",
		})
	}
	var needRestart []string
	old := config.Settings(&w.started)
	for i, s := range config.Settings(&w.loaded.Config) {
		if old[i].String() != s.String() && config.FromCentre(s.Key) != config.AtOnce {
			needRestart = append(needRestart, s.Key)
		}
	}
	if len(needRestart) > 0 {
		all = append(all, operator.Warning{
			Found:  "changed settings wait for the next start of this server: " + strings.Join(needRestart, ", "),
			Remedy: "restart it, or take the change back",
		})
	}
	return all
}

// NewLogger creates a server's logger. It sets level from cfg, and the caller can change the log level later through
// level.
func NewLogger(cfg *config.Config, level *slog.LevelVar) (*slog.Logger, error) {
	if err := level.UnmarshalText([]byte(cfg.LogLevel)); err != nil {
		return nil, fmt.Errorf("log.level: %w", err)
	}
	options := &slog.HandlerOptions{Level: level}
	if cfg.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(os.Stderr, options)), nil
	}
	return slog.New(slog.NewTextHandler(os.Stderr, options)), nil
}
