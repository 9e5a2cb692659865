// Package centretest is the conformance suite that every configuration centre must pass.
//
// [Run] starts a real centre, changes, kills, empties and damages it, and checks how a centre.Follower reacts.
package centretest

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
)

// Server controls a running server of the configuration centre. Each test has its own.
type Server interface {
	Address() string
	Kill()
	// Restart starts the killed server again, with the same address and data.
	Restart()
	// Forget removes the data of the killed server.
	Forget()
}

// System adapts one kind of configuration centre, such as Nacos or Apollo, to the suite.
type System struct {
	Start func(t *testing.T) Server
	// Open returns a Source for the server at address. It must arrange for anything that it opens to be closed when the
	// test ends.
	Open func(t *testing.T, address string) centre.Source
	// Put writes the settings document.
	Put func(t *testing.T, s Server, document string)
	// Set writes a setting under an individual key, or removes the key if value is empty. It is nil if the system has
	// no such keys.
	Set func(t *testing.T, s Server, key, value string)
}

// patience is the timeout for expected events, which may take long on a busy machine.
const patience = 60 * time.Second

// Run runs the suite.
func (s System) Run(t *testing.T) {
	for name, test := range map[string]func(t *testing.T, w *world){
		"settings come, change and go": settingsChange,
		"the centre is away at first":  awayAtTheStart,
		"the centre comes back empty":  comesBackEmpty,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, &world{t: t, system: s, server: s.Start(t)})
		})
	}
}

// fixture holds the system and the server of one test.
type world struct {
	t      *testing.T
	system System
	server Server
}

// follower wraps a centre.Follower, and records the settings that it applies and the messages that it logs.
type follower struct {
	centre.Follower
	t *testing.T

	mu    sync.Mutex
	now   map[string]string // the settings that were applied last
	log   strings.Builder
	taken int // how often settings were applied
}

// Write appends to the recorded log.
func (f *follower) Write(text []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.log.Write(text)
}

func (f *follower) logged() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.log.String()
}

// newFollower returns a follower of the test's server. cacheFile is the value of Follower.Memory.
func (w *world) follower(memory string) *follower {
	f := &follower{t: w.t}
	f.Follower = centre.Follower{
		Source: w.system.Open(w.t, w.server.Address()), Memory: memory, Logger: slog.New(slog.NewTextHandler(f, nil)),
		Wanted: func(key string) bool { return !strings.Contains(key, "secret") },
		Take: func(settings map[string]string) error {
			f.mu.Lock()
			defer f.mu.Unlock()
			if settings["server.bad"] != "" {
				return fmt.Errorf("server.bad makes no sense")
			}
			f.now = maps.Clone(settings)
			f.taken++
			return nil
		},
	}
	return f
}

// runInBackground calls Run on a goroutine that ends with the test.
func (f *follower) run() {
	ctx, cancel := context.WithCancel(f.t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		f.Run(ctx)
	}()
	f.t.Cleanup(func() {
		cancel()
		<-ended
	})
}

// await waits until exactly the given settings are in effect. Each has the form "key=value".
func (f *follower) await(want ...string) {
	f.t.Helper()
	settings := make(map[string]string)
	for _, setting := range want {
		key, value, _ := strings.Cut(setting, "=")
		settings[key] = value
	}
	require.Eventually(f.t, func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return maps.Equal(f.now, settings)
	}, patience, 5*time.Millisecond, "want %v", settings)
}

func (f *follower) awaitLog(text string) {
	f.t.Helper()
	require.Eventually(f.t, func() bool { return strings.Contains(f.logged(), text) }, patience, 5*time.Millisecond, "%s", text)
}

// mustSucceed makes a request, and fails the test if the request fails. It retries only after a timeout, which a busy
// machine can cause.
func answered(t *testing.T, request func(context.Context) error) {
	t.Helper()
	for first := time.Now(); ; {
		began := time.Now()
		err := request(t.Context())
		timedOut := err != nil && time.Since(began) >= naming.RequestWait
		if !timedOut || time.Since(first) > patience {
			require.NoError(t, err)
			return
		}
	}
}

func settingsChange(t *testing.T, w *world) {
	f := w.follower("")
	answered(t, f.Start) // An empty centre is not an error.
	document, ok := f.Source.(centre.Document)
	require.True(t, ok, "a centre lends its document to others")
	var text string
	read := func(ctx context.Context) (err error) {
		text, err = document.Text(ctx)
		return err
	}
	answered(t, read)
	require.Empty(t, text)
	f.run()
	const first = "server.a=1\nservice.vgroupMapping.order\\ group = east\nserver.secret=x\n"
	w.system.Put(t, w.server, first)
	f.await("server.a=1", "service.vgroupMapping.order group=east")
	answered(t, read)
	require.Equal(t, first, text)
	w.system.Put(t, w.server, "server.a=2\nserver.b=\\u6865\n")
	f.await("server.a=2", "server.b=桥")

	// Invalid settings change nothing, and are logged once.
	w.system.Put(t, w.server, "server.a=3\nserver.b=\\u12\n")
	f.awaitLog("want four digits")
	w.system.Put(t, w.server, "server.a=3\nserver.bad=1\n")
	f.awaitLog("server.bad makes no sense")
	f.await("server.a=2", "server.b=桥")
	w.system.Put(t, w.server, "server.a=4\n")
	f.await("server.a=4")
	assert.NotRegexp(t, `server\.bad makes no sense.*\n.*server\.bad makes no sense`, f.logged(), "again only after other trouble, such as a time-out")

	if w.system.Set == nil {
		return
	}
	w.system.Set(t, w.server, "server.a", "of the document, which has it, too")
	w.system.Set(t, w.server, "client.b", "5")
	f.await("server.a=4", "client.b=5")
	w.system.Set(t, w.server, "client.b", "6")
	f.await("server.a=4", "client.b=6")
	w.system.Set(t, w.server, "client.b", "")
	f.await("server.a=4")
}

func awayAtTheStart(t *testing.T, w *world) {
	memory := filepath.Join(t.TempDir(), "memory")
	w.system.Put(t, w.server, "server.a=1\nserver.secret=x\n")
	before := w.follower(memory)
	answered(t, before.Start)
	require.NoFileExists(t, memory)
	before.run()
	require.Eventually(t, func() bool { _, err := os.Stat(memory); return err == nil }, patience, time.Millisecond)
	w.server.Kill()
	require.Error(t, w.follower("").Start(t.Context()), "nothing is remembered")
	f := w.follower(memory)
	require.NoError(t, f.Start(t.Context()))
	f.await("server.a=1")
	assert.Contains(t, f.logged(), "starting with the settings that the configuration centre had last")
	f.run()
	w.server.Restart()
	f.awaitLog("are in force")
	w.system.Put(t, w.server, "server.a=2\n")
	f.await("server.a=2")
}

func comesBackEmpty(t *testing.T, w *world) {
	w.system.Put(t, w.server, "server.a=1\n")
	f := w.follower("")
	answered(t, f.Start)
	f.run()
	w.server.Kill()
	w.server.Forget()
	w.server.Restart()
	reader := w.system.Open(t, w.server.Address())
	require.Eventually(t, func() bool {
		_, _ = f.Source.Read(t.Context()) // Run does the same once a minute.
		settings, err := reader.Read(t.Context())
		return err == nil && len(settings) == 0 && strings.Contains(f.logged(), "no settings left")
	}, time.Minute+patience, 20*time.Millisecond, "%s", f.logged()) // A watch may miss this restart, but Run polls each minute.
	f.await("server.a=1")
	w.system.Put(t, w.server, "server.a=2\n")
	f.await("server.a=2")
}
