package sentinel_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/client/sentinel"
)

// document is an in-memory fake of a document in a configuration centre.
type document struct {
	changes chan struct{}

	mu   sync.Mutex
	text string
	err  error
}

func (d *document) String() string { return "order-flow-rules" }

func (d *document) Text(context.Context) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.text, d.err
}

func (d *document) Watch(ctx context.Context, changed func()) {
	for {
		select {
		case <-d.changes:
			changed()
		case <-ctx.Done():
			return
		}
	}
}

func (d *document) set(text string, err error) {
	d.mu.Lock()
	d.text = text
	d.err = err
	d.mu.Unlock()
	d.changes <- struct{}{}
}

// logLines is a log writer that sends each line to a channel.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

// await waits until a line that contains text is logged.
func (l logLines) await(t *testing.T, text string) {
	t.Helper()
	deadline := time.After(time.Minute)
	for {
		select {
		case line := <-l:
			if strings.Contains(line, text) {
				return
			}
		case <-deadline:
			t.Fatalf("not logged: %s", text)
		}
	}
}

// refuseAllRules is a document with a flow rule that refuses all transactions of the tests.
const refuseAllRules = `[{"id": "closed", "resource": "order", "threshold": 0}]`

func TestADocumentThatMakesNoSenseChangesNothing(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	w := newWorld(t, sentinel.Rules{})
	path := filepath.Join(t.TempDir(), "rules.yaml")
	require.NoError(t, os.WriteFile(path, []byte(openSergo("", "")), 0o600))
	flows := &document{text: refuseAllRules}
	f := w.guard.Follow(sentinel.Documents{Flow: flows, OpenSergo: file.NewCentre(path)})
	require.NoError(t, f.Start(t.Context()))
	for _, c := range []struct {
		text string
		err  error
		want string
	}{
		{`[{"resource": "order", "count": 5, "grade": 1}]`, nil, `order-flow-rules: json: unknown field "count"`}, // A rule in the format of Sentinel for Java.
		{`[] []`, nil, "more after the array"},
		{`[{"resource": "order", "threshold": -1}]`, nil, "negative Threshold"},
		{strings.Repeat(" ", 1<<20+1), nil, "want at most 1048576"},
		{"", nil, "order-flow-rules is gone or empty"},
		{"", errors.New("no route to the centre"), "no route to the centre"},
	} {
		flows.text = c.text
		flows.err = c.err
		assert.ErrorContains(t, f.Start(t.Context()), c.want)
		w.refused(t, sentinel.ErrFlow, `"closed"`)
	}
}

func TestRulesFollowTheirDocuments(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	w := newWorld(t, sentinel.Rules{})
	flows := &document{changes: make(chan struct{}), text: `[]`}
	log := make(logLines, 100)
	follow := func() *centre.Follower {
		f := w.guard.Follow(sentinel.Documents{Flow: flows})
		f.Logger = slog.New(slog.NewTextHandler(log, nil))
		require.NoError(t, f.Start(t.Context()))
		return f
	}
	f := follow()
	log.await(t, "flow=0")
	require.NoError(t, w.run(t.Context(), succeeds))

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { f.Run(ctx) })
	flows.set(refuseAllRules, nil)
	log.await(t, "flow=1")
	w.refused(t, sentinel.ErrFlow, `"closed"`)
	flows.set("", errors.New("no route to the centre"))
	log.await(t, "stay in force")
	w.refused(t, sentinel.ErrFlow, `"closed"`)
	cancel()
	running.Wait()

	require.NoError(t, w.guard.Load(sentinel.Rules{}))
	follow() // The centre is still unreachable, so the follower must start with its cached rules.
	log.await(t, "starting with the settings that the configuration centre had last")
	w.refused(t, sentinel.ErrFlow, `"closed"`)
}
