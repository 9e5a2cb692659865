package peers

import (
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Conn is a direct connection to a client.
type Conn interface {
	Carrier
	// Send sends a one-way request, which has no response.
	Send(m protocol.Message) error
}

// Carrier delivers requests to a resource manager, either directly or through another node.
type Carrier interface {
	// Go sends a request without blocking. It calls done exactly once, from any goroutine, with the response or with an
	// error if none arrives within timeout. An error that wraps ErrEnded guarantees that the resource manager has not
	// received the request and never will. The registry then sends the request to another channel.
	Go(m protocol.Message, timeout time.Duration, done func(protocol.Message, error))
}

// ErrEnded means that the channel's connection has been closed.
var ErrEnded = errors.New("the connection has ended")

// MaxResources is the maximum number of resources that one channel can register.
const MaxResources = 10_000

// Registry tracks the client connections (channels) that one server knows of, and the resources that they serve. It
// includes the resource managers that are connected to other nodes.
//
// The server opens a [Channel] for each connection and records the client's registrations on it. The coordinator then
// calls [Registry.Send] to deliver phase-two requests. A Registry is safe for concurrent use.
type Registry struct {
	logger *slog.Logger
	failed failures
	// warnedOfLocal limits warnOfLocalDatabase to one message.
	warnedOfLocal sync.Once

	mu       sync.RWMutex
	channels map[*Channel]struct{}
	hosts    map[hostKey]*host
	// clients maps a client ID to its resource manager channels. There is at most one channel for each node, and this
	// node's channel comes first.
	clients map[string][]*Channel
	// resources maps a resource ID to the hosts that serve it.
	resources map[string]map[hostKey]*host
	// databases maps a resource ID to the database that clients last reported for it, if any.
	databases map[string]Location
	aliases   aliases
	tables    tableUses
	// sightings records the server on which each database was last seen, to detect failovers.
	sightings map[sightingKey]ext.Sighting
	// unnamed maps an application to its channels that were registered with RegisterUnnamed.
	unnamed map[string]map[*Channel]struct{}
	watches map[*Watch]struct{}
	// departureWithoutReceipts is when the last resource manager without receipts closed its channel.
	departureWithoutReceipts time.Time
	// lastNumber is the number of the most recently opened channel.
	lastNumber uint64
}

// hostKey identifies one application at one IP address, as seen by one node. Seata treats all channels with the same
// key as parts of one process.
type hostKey struct {
	application string
	ip          netip.Addr
	// node is the coordinator node that the client is connected to. It is empty for this node.
	node string
}

// clientID returns "applicationId:ip:port".
func (k hostKey) clientID(port uint16) string {
	return k.application + ":" + netip.AddrPortFrom(k.ip, port).String()
}

// host groups the resource manager channels that have the same hostKey.
type host struct {
	// channels maps a client port to its open channels, the most recent last. Several channels can have the same port
	// in two cases: a client has reconnected from that port before the end of its old connection was noticed, or a
	// proxy carries several clients over one gRPC connection.
	channels map[uint16][]*Channel
	// resources holds the resources that any of the channels has registered. A resource stays here when its channel
	// closes, until the host's last channel is gone.
	resources map[string]struct{}
}

// latest yields the most recent channel of each port. Older channels of a port are not chosen for requests.
func (h *host) latest() iter.Seq[*Channel] {
	return func(yield func(*Channel) bool) {
		for _, all := range h.channels {
			if !yield(all[len(all)-1]) {
				return
			}
		}
	}
}

// New returns a Registry without channels.
func New(logger *slog.Logger) *Registry {
	return &Registry{
		logger:    logger,
		failed:    failures{branches: make(map[branchKey]*failedBranch)},
		channels:  make(map[*Channel]struct{}),
		hosts:     make(map[hostKey]*host),
		clients:   make(map[string][]*Channel),
		resources: make(map[string]map[hostKey]*host),
		databases: make(map[string]Location),
		aliases:   aliases{spellings: make(map[database][]string), byIdentity: make(map[string][]string)},
		sightings: make(map[sightingKey]ext.Sighting),
		unnamed:   make(map[string]map[*Channel]struct{}),
		watches:   make(map[*Watch]struct{}),
	}
}

// Channel represents one client connection, which may belong to a transaction manager, a resource manager, or both.
type Channel struct {
	registry *Registry
	// node is the coordinator node that the client is connected to. It is empty for this node.
	node string
	// number identifies the channel within its Registry.
	number  uint64
	since   time.Time // when the channel was opened
	carrier Carrier
	// conn is the same as carrier for a client of this node, and nil for a client of another node.
	conn     Conn
	remote   netip.AddrPort
	identity atomic.Pointer[Identity]
	// streaks counts the consecutive failed branches of each resource, and is guarded by registry.failed.mu. failing is
	// true while streaks is not empty.
	streaks map[string]streak
	failing atomic.Bool
	// capabilities is an ext.Capabilities.
	capabilities atomic.Uint32

	// The remaining fields are guarded by registry.mu.
	host      *host // nil unless the channel is registered as a resource manager
	hostKey   hostKey
	resources map[string]struct{}
	// lacksSafeguards is the result of ext.Hello.LacksSafeguards.
	lacksSafeguards bool
	// locations maps a resource ID to the database that the client has reported for it, if any.
	locations map[string]Location
	// apart records the clients whose database is known not to be this client's. The value is the identity
	// of this client's database at that time. See recordApart.
	apart map[apartKey]string
	// unnamed is set by RegisterUnnamed: the client may also serve resources of its application that it has not named.
	unnamed bool
	// hasUnregistered is set once the client has called Unregister.
	hasUnregistered bool
	closed          bool
}

// Identity describes a client, according to its channel's last registration.
type Identity struct {
	// ClientID is "applicationId:ip:port".
	ClientID      string
	ApplicationID string
	Group         string
	Version       Version
	// Qiao is true if the client is one of Qiao's rather than Seata's.
	Qiao bool
	// TM and RM are the roles registered so far.
	TM, RM bool
}

// Open creates an unregistered channel for a client's connection. The caller must close the channel when the connection
// ends.
func (r *Registry) Open(conn Conn, remote netip.AddrPort) *Channel {
	c := r.open("", conn, remote)
	c.conn = conn
	return c
}

// OpenRemote creates a channel for a resource manager that is connected to another node. remote is the client's address
// as that node sees it, and carrier forwards the phase-two requests. Send prefers a local channel to an equally
// suitable remote channel.
func (r *Registry) OpenRemote(node string, carrier Carrier, remote netip.AddrPort) *Channel {
	return r.open(node, carrier, remote)
}

func (r *Registry) open(node string, carrier Carrier, remote netip.AddrPort) *Channel {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastNumber++
	return &Channel{
		registry: r, node: node, number: r.lastNumber, since: time.Now(), carrier: carrier,
		remote:    netip.AddrPortFrom(remote.Addr().Unmap(), remote.Port()),
		resources: make(map[string]struct{}),
		streaks:   make(map[string]streak),
	}
}

// Number returns the channel's number, which is never reused within its Registry.
func (c *Channel) Number() uint64 { return c.number }

// Order sends a phase-two request to this particular channel, whatever resources it serves. done is called as in Send,
// but the caller must check that the response matches the request.
func (c *Channel) Order(order protocol.Message, timeout time.Duration, done func(protocol.Message, error)) {
	c.carrier.Go(order, timeout, done)
}

// Identity returns the identity from the channel's last registration, or nil if it has not registered.
func (c *Channel) Identity() *Identity { return c.identity.Load() }

// SetCapabilities records the protocol extensions that a resource manager supports. Call it before RegisterRM.
func (c *Channel) SetCapabilities(can ext.Capabilities) { c.capabilities.Store(uint32(can)) }

// Capabilities returns the protocol extensions that the resource manager supports, whichever node it is connected to.
func (c *Channel) Capabilities() ext.Capabilities { return ext.Capabilities(c.capabilities.Load()) }

// RegisterTM registers the channel as a transaction manager. The only possible error is ErrEnded.
func (c *Channel) RegisterTM(who *protocol.Identity, qiao bool) error {
	r := c.registry
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.closed {
		return ErrEnded
	}
	id := c.identify(who, qiao)
	id.TM = true
	c.setIdentity(id)
	return nil
}

// RegisterRM registers the channel as a resource manager, and adds the resources in the comma-separated list
// resourceIDs, which may be empty. It returns the resources that the channel did not have before. After an error the
// channel is unchanged, and the client must not repeat the registration.
func (c *Channel) RegisterRM(who *protocol.Identity, resourceIDs string, qiao bool) ([]string, error) {
	ids := splitResources(resourceIDs)
	r := c.registry
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.closed {
		return nil, ErrEnded
	}
	if n := len(c.resources) + len(ids); n > MaxResources {
		return nil, fmt.Errorf("%d resources on one connection, at most %d are allowed; spread them over several processes", n, MaxResources)
	}
	id := c.identify(who, qiao)
	id.RM = true
	c.setIdentity(id)
	var added []string
	for _, resource := range ids {
		if _, known := c.resources[resource]; known {
			continue
		}
		c.resources[resource] = struct{}{}
		added = append(added, resource)
		r.addServingHost(c.hostKey, c.host, resource)
	}
	return added, nil
}

// Resources returns the sorted IDs of the resources that the channel serves.
func (c *Channel) Resources() []string {
	c.registry.mu.RLock()
	defer c.registry.mu.RUnlock()
	return slices.Sorted(maps.Keys(c.resources))
}

// ApplicationOf returns the application ID from a client ID of the form "applicationId:ip:port".
func ApplicationOf(clientID string) string {
	application, _ := splitClientID(clientID)
	return application
}

// Unregister withdraws resources (comma-separated) from the channel.
func (c *Channel) Unregister(resourceIDs string) {
	r := c.registry
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.closed { // Messages that were read before the connection ended may still arrive.
		return
	}
	c.hasUnregistered = true
	for _, resource := range splitResources(resourceIDs) {
		if _, own := c.resources[resource]; !own {
			continue
		}
		delete(c.resources, resource)
		delete(c.locations, resource)
		c.notifyWatches()
		if !c.host.registered(resource) {
			delete(c.host.resources, resource)
			r.removeServingHost(c.hostKey, resource)
		}
	}
}

// Close removes the channel from the registry. It is idempotent.
func (c *Channel) Close() {
	r := c.registry
	r.mu.Lock()
	defer r.mu.Unlock()
	if !c.closed && c.isRMWithoutReceipts() {
		r.departureWithoutReceipts = time.Now()
	}
	c.leaveHost()
	delete(r.channels, c)
	c.closed = true
	c.notifyWatches()
}

// identify builds the identity for a registration, keeping the roles that were registered earlier. The caller must hold
// Registry.mu.
func (c *Channel) identify(who *protocol.Identity, qiao bool) Identity {
	id := Identity{
		ClientID:      hostKey{application: who.ApplicationID, ip: c.remote.Addr()}.clientID(c.remote.Port()),
		ApplicationID: who.ApplicationID,
		Group:         who.Group,
		Version:       ParseVersion(who.Version),
		Qiao:          qiao,
	}
	if old := c.identity.Load(); old != nil {
		id.TM = old.TM
		id.RM = old.RM
	}
	return id
}

// setIdentity stores the channel's identity, and moves a resource manager to the host that matches it. The caller must
// hold Registry.mu.
func (c *Channel) setIdentity(id Identity) {
	c.identity.Store(&id)
	c.registry.channels[c] = struct{}{}
	c.notifyWatches()
	if !id.RM {
		return
	}
	key := hostKey{application: id.ApplicationID, ip: c.remote.Addr(), node: c.node}
	if c.host != nil && c.hostKey == key {
		return // The channel already belongs to the right host.
	}
	c.leaveHost()
	c.joinHost(key)
}

// joinHost adds the channel to the host with the given key, creating the host if necessary. The caller must hold
// Registry.mu.
func (c *Channel) joinHost(key hostKey) {
	r := c.registry
	h := r.hosts[key]
	if h == nil {
		h = &host{channels: make(map[uint16][]*Channel), resources: make(map[string]struct{})}
		r.hosts[key] = h
	}
	h.channels[c.remote.Port()] = append(h.channels[c.remote.Port()], c)
	c.host = h
	c.hostKey = key
	r.addClient(key.clientID(c.remote.Port()), c)
	for resource := range c.resources {
		r.addServingHost(key, h, resource)
	}
	if c.unnamed {
		r.addUnnamed(c)
	}
}

// leaveHost undoes joinHost. The caller must hold Registry.mu.
func (c *Channel) leaveHost() {
	h := c.host
	if h == nil {
		return
	}
	r := c.registry
	port := c.remote.Port()
	id := c.hostKey.clientID(port)
	r.removeClient(id, c)
	remaining := slices.DeleteFunc(h.channels[port], func(other *Channel) bool { return other == c })
	h.channels[port] = remaining
	if len(remaining) == 0 {
		delete(h.channels, port)
	} else {
		r.addClient(id, remaining[len(remaining)-1]) // The most recent remaining channel of the port takes over the client ID.
	}
	c.host = nil
	r.removeUnnamed(c)
	if len(h.channels) > 0 {
		return
	}

	// This was the host's last channel.
	delete(r.hosts, c.hostKey)
	for resource := range h.resources {
		r.removeServingHost(c.hostKey, resource)
	}
}

// addClient indexes c by its client ID, replacing any older channel of the same node. The caller must hold r.mu.
func (r *Registry) addClient(id string, c *Channel) {
	all := r.clients[id]
	if i := slices.IndexFunc(all, func(other *Channel) bool { return other.node == c.node }); i >= 0 {
		all[i] = c
		return
	}
	if c.node == "" {
		r.clients[id] = slices.Insert(all, 0, c)
	} else {
		r.clients[id] = append(all, c)
	}
}

// removeClient undoes addClient. The caller must hold r.mu.
func (r *Registry) removeClient(id string, c *Channel) {
	all := slices.DeleteFunc(r.clients[id], func(other *Channel) bool { return other == c })
	r.clients[id] = all
	if len(all) == 0 {
		delete(r.clients, id)
	}
}

// addServingHost records that a host serves a resource. The caller must hold r.mu.
func (r *Registry) addServingHost(key hostKey, h *host, resource string) {
	h.resources[resource] = struct{}{}
	hosts := r.resources[resource]
	if hosts == nil {
		r.aliases.add(resource)
		r.warnOfSimilar(resource, key.application)
		hosts = make(map[hostKey]*host)
		r.resources[resource] = hosts
	}
	hosts[key] = h
}

// removeServingHost undoes addServingHost. The caller must hold r.mu.
func (r *Registry) removeServingHost(key hostKey, resource string) {
	hosts := r.resources[resource]
	delete(hosts, key)
	if len(hosts) == 0 {
		delete(r.resources, resource)
		delete(r.databases, resource)
	}
}

// registered reports whether any current channel of the host has registered the resource.
func (h *host) registered(resource string) bool {
	for c := range h.latest() {
		if c.serves(resource) {
			return true
		}
	}
	return false
}

func (c *Channel) serves(resource string) bool {
	_, ok := c.resources[resource]
	return ok
}

// splitResources splits a comma-separated list, and drops empty elements.
func splitResources(list string) []string {
	var ids []string
	for id := range strings.SplitSeq(list, ",") {
		if id != "" {
			ids = append(ids, id)
		}
	}
	return ids
}

// Stats counts the connected clients and their resources.
type Stats struct {
	// TMs and RMs count this node's registered channels by role. A channel with both roles counts in both.
	TMs, RMs int
	// Remote counts the resource manager channels at other nodes. They are not included in RMs.
	Remote int
	// Resources counts the distinct resource IDs that are served at any node.
	Resources int
}

// Stats returns the current counts.
func (r *Registry) Stats() Stats {
	r.mu.RLock()
	defer r.mu.RUnlock()
	s := Stats{Resources: len(r.resources)}
	for c := range r.channels {
		id := c.identity.Load()
		if c.node != "" {
			s.Remote++
			continue
		}
		if id.TM {
			s.TMs++
		}
		if id.RM {
			s.RMs++
		}
	}
	return s
}
