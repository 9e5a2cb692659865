package eureka

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

// Registry finds and registers the nodes of one coordinator cluster in Eureka. It is safe for concurrent use.
type Registry struct {
	cfg       Config
	app       string // app is the cluster's name in upper case, as Eureka stores it.
	peers     []peer
	preferred atomic.Int64 // preferred is the index of the peer to ask first.
	entries   naming.Entries
}

var (
	_ naming.Watcher   = (*Registry)(nil)
	_ naming.Clustered = (*Registry)(nil)
	_ naming.Announcer = (*Registry)(nil)
)

// New returns a Registry. It connects when it is first used.
func New(cfg Config) (*Registry, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("eureka: %w", err)
	}
	app := strings.ToUpper(cfg.Cluster)
	r := &Registry{cfg: cfg, app: app, entries: naming.Entries{Logger: cfg.Logger, Of: "Eureka, application " + app}}
	for i, serviceURL := range cfg.ServiceURLs {
		p, err := cfg.newPeer(serviceURL)
		if err != nil {
			return nil, fmt.Errorf("eureka: service URL %d: %w", i+1, err)
		}
		r.peers = append(r.peers, p)
	}
	return r, nil
}

// OfCluster implements naming.Clustered.
func (r *Registry) OfCluster(name string) (naming.Resolver, error) {
	cfg := r.cfg
	cfg.Cluster = name
	return New(cfg)
}

// Close disconnects from Eureka; pending requests fail. Close the Client that uses the Registry first. It may be
// called more than once.
func (r *Registry) Close() error {
	for _, p := range r.peers {
		p.Close()
	}
	return nil
}

// errNotFound means that Eureka does not know the application or instance, or that the service URL is wrong.
var errNotFound = errors.New("HTTP status 404")

// call sends a request about the application, trying the peers in turn until one handles it. One peer is enough,
// because the peers replicate changes. subPath is the part of the path that follows /apps/<application>.
func (r *Registry) call(ctx context.Context, method, subPath string, body, result any) error {
	var failures error
	first := r.preferred.Load()
	n := int64(len(r.peers))
	for i := first; i < first+n; i++ {
		p := r.peers[i%n]
		q := webapi.Question{Method: method, Path: p.path + "/apps/" + r.app + subPath, Header: p.header, Body: body}
		_, err := p.Ask(ctx, q, result)
		switch {
		case err == nil, webapi.Refused(err, http.StatusNoContent):
			return nil
		// For a POST, which registers a node, 404 cannot mean "not listed". It
		// counts as a failure of this peer.
		case webapi.Refused(err, http.StatusNotFound) && method != http.MethodPost:
			return errNotFound
		}
		failures = errors.Join(failures, fmt.Errorf("%s%s: %w", p.Address, p.path, err))
		if !errors.Is(ctx.Err(), context.Canceled) {
			// Later requests start with the next peer. A request that the caller cancelled does not count as the peer's
			// failure.
			r.preferred.Store((i + 1) % n)
		}
		if ctx.Err() != nil {
			break
		}
	}
	return failures
}

// instance holds the fields of a Eureka instance that this package uses. It represents one coordinator node.
type instance struct {
	IPAddr, Status string
	Port           struct {
		Number json.Number `json:"$"` // Some of Eureka's codecs write the number in quotes.
	}
	Metadata map[string]any
}

// Resolve returns the nodes of the cluster whose status is UP, sorted. Invalid entries are skipped, with a warning.
func (r *Registry) Resolve(ctx context.Context) ([]string, error) {
	var found struct{ Application struct{ Instance []instance } }
	if err := r.call(ctx, http.MethodGet, "", nil, &found); err != nil && !errors.Is(err, errNotFound) {
		return nil, fmt.Errorf("registry in Eureka: read the application %s: %w", r.app, err)
	}
	var entries []string
	for _, node := range found.Application.Instance {
		if node.Status == "UP" {
			entries = append(entries, node.IPAddr+":"+node.Port.Number.String())
		}
	}
	addresses := r.entries.Addresses(entries)
	if len(addresses) == 0 {
		return nil, fmt.Errorf("registry in Eureka: no coordinator is listed under the application %s: start one with "+
			"registry.type eureka and registry.eureka.application %s, and check the path of the service URL, "+
			"usually /eureka", r.app, r.cfg.Cluster)
	}
	return addresses, nil
}

// Watch implements naming.Watcher. It polls every Config.PollInterval, because Eureka has no change notifications.
func (r *Registry) Watch(ctx context.Context, changed func()) {
	tick := time.NewTicker(r.cfg.PollInterval)
	defer tick.Stop()
	var previous []string
	for {
		current, _ := r.Resolve(ctx) // The caller sees the error when it calls Resolve itself.
		if ctx.Err() == nil && !slices.Equal(current, previous) {
			previous = current
			changed()
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}
