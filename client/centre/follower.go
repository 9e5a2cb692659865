package centre

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/internal/bounded"
)

const (
	// checkEvery is the interval at which the centre is read even without a change notification, so that an outage gets
	// logged.
	checkEvery = time.Minute
	// maxCacheSize limits the size of the cache file, in bytes.
	maxCacheSize = 1 << 20
)

// Follower reads the settings of a centre, and applies them again whenever they change. Set its exported fields, call
// Start to load the initial settings, and then call Run.
type Follower struct {
	Source Source
	// Wanted reports whether the setting with this key is needed. Other settings are discarded, because they may be
	// secrets of other programs.
	Wanted func(key string) bool
	// Take applies a complete set of settings, which replaces the previous set. If it returns an error, the previous
	// settings stay in effect.
	Take func(settings map[string]string) error
	// Memory is the path of a cache file for the last applied settings, which lets the program start while the centre
	// is unreachable. Empty means no cache. Only Run writes the file, so a program that only calls Start leaves nothing
	// behind.
	Memory string
	Logger *slog.Logger

	current          map[string]string // the settings in effect
	lastError        string            // the error that was logged last, until recovery
	cached           map[string]string // the settings in the cache file
	cacheWriteFailed bool              // the last write of the cache file failed, and was logged
}

// Start applies the centre's settings. If that fails, it applies the settings from the cache file instead. It returns
// an error if there are no usable cached settings either.
func (f *Follower) Start(ctx context.Context) error {
	cached, writtenAt, cacheErr := f.loadCache()
	err := f.refresh(ctx, len(cached) > 0 /* hadSettings */)
	if err == nil {
		return nil
	}
	if len(cached) == 0 {
		return errors.Join(err, cacheErr)
	}
	if takeErr := f.Take(cached); takeErr != nil {
		return fmt.Errorf("%w; and the settings that it had last, in %s: %w", err, f.Memory, takeErr)
	}
	f.current = cached
	f.cached = cached
	f.lastError = err.Error()
	f.Logger.Warn("starting with the settings that the configuration centre had last", "centre", f.Source.String(), "read", writtenAt.Format(time.RFC3339), "error", err)
	return nil
}

// Run applies each change until ctx ends.
func (f *Follower) Run(ctx context.Context) {
	changed := make(chan struct{}, 1)
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() {
		f.Source.Watch(ctx, func() {
			select {
			case changed <- struct{}{}:
			default: // A read is already pending.
			}
		})
	})

	check := time.NewTicker(checkEvery)
	defer check.Stop()
	for {
		// Retry with backoff until the settings have been applied.
		for attempt := 0; ; attempt++ {
			err := f.refresh(ctx, len(f.current) > 0)
			if ctx.Err() != nil {
				return
			}
			f.logError(err)
			if err == nil {
				f.saveCache()
				break
			}
			naming.Pause(ctx, attempt)
		}
		select {
		case <-changed:
		case <-check.C:
		case <-ctx.Done():
			return
		}
	}
}

// logError logs err unless it repeats the previous error. If err is nil after an error, it logs the recovery.
func (f *Follower) logError(err error) {
	switch {
	case err == nil && f.lastError != "":
		f.lastError = ""
		f.Logger.Info("the settings of the configuration centre are in force", "centre", f.Source.String())
	case err != nil && f.lastError != err.Error():
		f.lastError = err.Error()
		f.Logger.Warn("the settings that the configuration centre had last stay in force", "centre", f.Source.String(), "error", err)
	}
}

// refresh reads the centre, and applies the settings if they have changed. hadSettings is true if the centre had
// settings before. An empty centre then causes ErrEmpty.
func (f *Follower) refresh(ctx context.Context, hadSettings bool) error {
	all, err := f.Source.Read(ctx)
	if err != nil {
		return err
	}
	settings := make(map[string]string, len(all))
	for key, value := range all {
		value = strings.TrimSpace(value)
		if value != "" && f.Wanted(key) { // Java treats an empty value as unset.
			settings[key] = value
		}
	}
	if len(all) == 0 && hadSettings {
		return fmt.Errorf("%s: %w", f.Source, ErrEmpty)
	}
	if f.current != nil && maps.Equal(f.current, settings) {
		return nil
	}
	if err := f.Take(settings); err != nil {
		return fmt.Errorf("%s: %w", f.Source, err)
	}
	f.current = settings
	return nil
}

// MemoryFile returns a path for Follower.Memory in the user's cache directory. The file name is a hash of names. It
// returns "" if the directory does not exist and cannot be created.
func MemoryFile(names ...string) string {
	directory, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	directory = filepath.Join(directory, "qiao")
	if os.MkdirAll(directory, 0o700) != nil {
		return ""
	}
	sum := sha256.Sum256([]byte(strings.Join(names, "\x00")))
	return filepath.Join(directory, "centre-"+hex.EncodeToString(sum[:8])+".json")
}

// saveCache writes the current settings to the cache file, unless the file already has them.
func (f *Follower) saveCache() {
	upToDate := f.cached != nil && maps.Equal(f.cached, f.current)
	if f.Memory == "" || upToDate {
		return
	}
	if err := f.writeCacheFile(); err != nil {
		if !f.cacheWriteFailed {
			f.Logger.Warn("the settings of the configuration centre cannot be kept for a start without it", "file", f.Memory, "error", err)
		}
		f.cacheWriteFailed = true
		return
	}
	f.cached = f.current
	f.cacheWriteFailed = false
}

func (f *Follower) writeCacheFile() error {
	text, err := json.MarshalIndent(f.current, "", "\t")
	if err != nil {
		return err
	}
	return naming.ReplaceFile(f.Memory, text)
}

// loadCache returns the settings in the cache file, and the time at which they were written. A missing file is not an
// error.
func (f *Follower) loadCache() (settings map[string]string, writtenAt time.Time, err error) {
	if f.Memory == "" {
		return nil, time.Time{}, nil
	}
	settings, writtenAt, err = readCacheFile(f.Memory)
	if err != nil {
		return nil, time.Time{}, fmt.Errorf("settings that the configuration centre had last: %s: %w; delete the file", f.Memory, err)
	}
	return settings, writtenAt, nil
}

// readCacheFile implements Follower.loadCache, which adds advice to its errors.
func readCacheFile(path string) (settings map[string]string, writtenAt time.Time, err error) {
	info, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, time.Time{}, nil
	}
	if err != nil {
		return nil, time.Time{}, err
	}
	if info.Size() > maxCacheSize {
		return nil, time.Time{}, fmt.Errorf("%d bytes are too many", info.Size())
	}
	text, err := bounded.Text.ReadFile(path)
	if err != nil {
		return nil, time.Time{}, err
	}
	if err := json.Unmarshal(text, &settings); err != nil {
		return nil, time.Time{}, err
	}
	return settings, info.ModTime(), nil
}
