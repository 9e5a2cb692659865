package client_test

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/centre"
)

// lookupOnlyCentre is a centre that, like Nacos, can look a text up by its name, but cannot list the names.
type lookupOnlyCentre struct {
	mu      sync.Mutex
	texts   map[string]string
	changes chan struct{}
	names   []string // the names that the client has asked to watch most recently
}

func (s *lookupOnlyCentre) Place(name string) string { return "test " + name }
func (s *lookupOnlyCentre) Text(_ context.Context, name string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.texts[name], nil
}
func (s *lookupOnlyCentre) Settings(context.Context) (map[string]string, error) { return nil, nil }
func (s *lookupOnlyCentre) Setting(ctx context.Context, key string) (string, error) {
	return s.Text(ctx, key)
}
func (s *lookupOnlyCentre) Follow(context.Context, string, func()) {
	panic("the settings beside the document are forgotten")
}
func (s *lookupOnlyCentre) FollowAll(ctx context.Context, names func() []string, changed func()) {
	for {
		all := names()
		s.mu.Lock()
		s.names = all
		s.mu.Unlock()
		changed()
		select {
		case <-s.changes:
		case <-ctx.Done():
			return
		}
	}
}

func (s *lookupOnlyCentre) set(texts map[string]string) {
	s.mu.Lock()
	maps.Copy(s.texts, texts)
	s.mu.Unlock()
	s.changes <- struct{}{}
}

// The client reads the settings document, and looks up each key that the document lacks. This includes the key of the
// node list, whose name depends on the value of another key.
func TestSettingsThatACentreDoesNotList(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	east, west := startTC(t), startTC(t)
	s := &lookupOnlyCentre{changes: make(chan struct{}), texts: map[string]string{
		"seata.yml": "client: {tm: {default-global-transaction-timeout: 7000}}",
		"client.tm.defaultGlobalTransactionTimeout": "1000",
		"service.vgroupMapping.shop":                "east",
		"service.east.grouplist":                    east.address,
	}}
	cfg, err := client.FromCentre(t.Context(), centre.In(s, "seata.yml"), client.Config{ApplicationID: "order", Group: "shop", Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	c := open(t, cfg)
	awaitBegin(t, c, east, 7*time.Second)
	s.set(map[string]string{"service.vgroupMapping.shop": "west", "service.west.grouplist": west.address})
	awaitBegin(t, c, west, 7*time.Second)
	require.EventuallyWithT(t, func(t *assert.CollectT) { // the client may use the new nodes before it watches their key
		s.mu.Lock()
		defer s.mu.Unlock()
		assert.Subset(t, s.names, []string{"seata.yml", "service.vgroupMapping.shop", "service.west.grouplist", "transport.compressor"})
		assert.NotContains(t, s.names, "service.east.grouplist")
	}, eventTimeout, time.Millisecond)
}
