package cluster

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/peers"
)

// silentClient is a client that never responds to a request.
type silentClient struct{}

func (silentClient) Go(_ protocol.Message, _ time.Duration, done func(protocol.Message, error)) {
	done(nil, errors.New("deaf"))
}
func (silentClient) Send(protocol.Message) error { return errors.New("deaf") }

// resourcesByClient returns the resources that each client serves, by client id. It covers the local clients in r, and
// channels.
func resourcesByClient(r *peers.Registry, channels map[uint64]*peers.Channel) map[string][]string {
	w := r.Watch()
	defer w.Close()
	all := make(map[string][]string)
	for _, rm := range w.Take() {
		all[rm.Channel.Identity().ClientID] = rm.Resources
	}
	for _, c := range channels {
		all[c.Identity().ClientID] = c.Resources()
	}
	return all
}

// A node's clients connect, change their resources and disconnect in any order, and the node announces the changes at
// arbitrary times. In the end, the other node must have the same list of clients and resources.
func TestAnnouncementsAddUp(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		here := peers.New(slog.New(slog.DiscardHandler))
		there := peers.New(slog.New(slog.DiscardHandler))
		watch := here.Watch()
		defer watch.Close()
		a := &announcer{mesh: New(Config{Peers: here}), announced: make(map[uint64]*announcedRM)}
		open := make(map[int]*peers.Channel)
		known := make(map[uint64]*peers.Channel)
		tell := func() {
			for _, rm := range watch.Take() {
				for _, m := range a.diff(rm) {
					applyAnnouncement(t, there, known, rm, m)
				}
			}
		}
		resource := rapid.SampledFrom([]string{"", "a", "b", "a,b", "c", "b,c,d"})
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			port := rapid.IntRange(1, 4).Draw(t, "client")
			c := open[port]
			if c == nil {
				c = here.Open(silentClient{}, netip.AddrPortFrom(netip.MustParseAddr("10.0.0.1"), uint16(port)))
				open[port] = c
			}
			who := &protocol.Identity{Version: "1.5.2", ApplicationID: rapid.SampledFrom([]string{"x", "y"}).Draw(t, "application"), Group: "g"}
			switch rapid.IntRange(0, 5).Draw(t, "event") {
			case 0:
				require.NoError(t, c.RegisterTM(who, false))
			case 1, 2:
				_, err := c.RegisterRM(who, resource.Draw(t, "resources"), false)
				require.NoError(t, err)
			case 3:
				if c.Identity() != nil && c.Identity().RM {
					c.Unregister(resource.Draw(t, "resources"))
				}
			case 4:
				c.Close()
				delete(open, port)
			case 5:
				tell()
			}
		}
		tell()
		require.Equal(t, resourcesByClient(here, nil), resourcesByClient(there, known))
		require.Equal(t, slices.Sorted(maps.Keys(known)), slices.Sorted(maps.Keys(a.announced)))
	})
}

// applyAnnouncement applies an announcement to the registry there, as the accepting side of a link does.
func applyAnnouncement(t *rapid.T, there *peers.Registry, known map[uint64]*peers.Channel, rm peers.LocalRM, m protocol.Message) {
	number := rm.Channel.Number()
	switch m := m.(type) {
	case *protocol.RegisterRM:
		if known[number] == nil {
			announced, err := ext.ParseChannel(channelHead(rm))
			require.NoError(t, err)
			known[number] = there.OpenRemote("here", silentClient{}, announced.Address)
		}
		_, err := known[number].RegisterRM(&m.Identity, m.ResourceIDs, false)
		require.NoError(t, err)
	case *protocol.UnregisterRM:
		require.NotNil(t, known[number])
		if m.ResourceIDs == "" {
			known[number].Close()
			delete(known, number)
			return
		}
		known[number].Unregister(m.ResourceIDs)
	}
}

// A resource manager with very many resources is announced in parts.
func TestManyResourcesAreAnnouncedInParts(t *testing.T) {
	here := peers.New(slog.New(slog.DiscardHandler))
	watch := here.Watch()
	defer watch.Close()
	a := &announcer{mesh: New(Config{Peers: here}), announced: make(map[uint64]*announcedRM)}
	c := here.Open(silentClient{}, netip.MustParseAddrPort("10.0.0.1:1"))
	var all string
	for i := range 2*maxResourcesPerAnnouncement + 1 {
		all += fmt.Sprintf("resource-%d,", i)
	}
	_, err := c.RegisterRM(&protocol.Identity{Version: "2.5.0", ApplicationID: "x"}, all, false)
	require.NoError(t, err)
	require.Len(t, a.diff(watch.Take()[0]), 3)
	require.Empty(t, watch.Take())
}
