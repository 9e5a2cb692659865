package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/peers"
)

// A resource manager may be connected to one coordinator node while another node
// decides its transaction. That other node must still be able to send it phase-two
// requests. So each node opens a connection, called a link, to every other node, and
// announces its own resource managers over it. The remote node then sends its
// phase-two requests back over the link, and this file relays them to the client.
//
// An announcement is an ordinary RegisterRM or UnregisterRM message. Its head map
// (the frame's key-value headers) has the number of the client's connection, which
// is called a channel.

const (
	// maxPendingAnnouncements limits the number of unacknowledged announcements on a link.
	maxPendingAnnouncements = 64
	// announceTimeout is how long the remote node may take to acknowledge an announcement. After that, the link is
	// closed.
	announceTimeout = 10 * time.Second
	// maxResourcesPerAnnouncement is the maximum number of resources in one announcement.
	maxResourcesPerAnnouncement = 500
	// maxLocationsBytes limits the size in bytes of each list in ext.Hello, so that an announcement's head map fits into a
	// frame.
	maxLocationsBytes = 24 << 10
)

// announcer keeps the remote node of one link informed about the resource managers that are connected to this node. It
// also relays the remote node's phase-two requests to these resource managers. Each connection of a link has a new
// announcer.
type announcer struct {
	mesh *Mesh

	mu sync.Mutex
	// announced maps the number of a channel (a client's connection) to the state that was last announced for it.
	announced map[uint64]*announcedRM
}

// announcedRM is the state of a local resource manager as it was last sent to the remote node.
type announcedRM struct {
	channel   *peers.Channel
	identity  protocol.Identity
	address   netip.AddrPort
	resources []string
	locations map[string]peers.Location // by resource: which database it is, and which server is its primary
	unnamed   bool                      // the client may serve resources that it has not named
}

// sameClient reports whether rm still has the identity with which it was announced.
func (a *announcedRM) sameClient(rm peers.LocalRM) bool {
	return a.identity == rm.Who && a.address == rm.Address && a.unnamed == rm.Unnamed
}

// announce sends all local resource managers to the remote node, and then every change, until the link closes or ctx is
// canceled.
func (a *announcer) announce(ctx context.Context, conn *rpc.Conn) error {
	watch := a.mesh.cfg.Peers.Watch()
	defer watch.Close()
	window := make(chan struct{}, maxPendingAnnouncements) // a semaphore with one slot for each unacknowledged announcement
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-conn.Done():
			return conn.Err()
		case <-watch.Changed():
		}
		for _, rm := range watch.Take() {
			for _, message := range a.diff(rm) {
				select {
				case window <- struct{}{}:
				case <-conn.Done():
					return conn.Err()
				}
				head := withLocations(channelHead(rm), rm, message)
				conn.Ask(message, head, announceTimeout, func(r rpc.Response, err error) {
					<-window
					a.handleResponse(conn, message, r, err)
				})
			}
		}
	}
}

// handleResponse handles the response to an announcement. If the announcement may have been lost, it closes the connection,
// so that the next connection announces everything again.
func (a *announcer) handleResponse(conn *rpc.Conn, m protocol.Message, r rpc.Response, err error) {
	if err != nil {
		conn.Close(fmt.Errorf("an announcement was not answered: %w", err))
		return
	}
	var result *protocol.Result
	switch answer := r.Message.(type) {
	case *protocol.RegisterRMResult:
		result = &answer.Result
	case *protocol.UnregisterRMResult:
		result = &answer.Result
	default:
		conn.Close(fmt.Errorf("%T was answered with %T", m, r.Message))
		return
	}
	if result.Code != protocol.ResultSuccess {
		a.mesh.cfg.Logger.Error("another coordinator refuses a resource manager that is connected here, which therefore gets no orders from it",
			"node", conn.RemoteAddr(), "reason", result.Message)
	}
}

// channelHead returns the head map that identifies a resource manager in an announcement.
func channelHead(rm peers.LocalRM) map[string]string {
	return ext.Channel{
		Number: rm.Channel.Number(), Address: rm.Address, Unnamed: rm.Unnamed, Capabilities: rm.Channel.Capabilities() | ext.Listed,
	}.Head()
}

// withLocations adds to head the database and server identities that the client has reported for the resources in m. It
// does nothing unless m is a RegisterRM.
func withLocations(head map[string]string, rm peers.LocalRM, m protocol.Message) map[string]string {
	registration, ok := m.(*protocol.RegisterRM)
	if !ok || len(rm.Locations) == 0 {
		return head
	}
	var databases, servers []string
	for resource := range strings.SplitSeq(registration.ResourceIDs, ",") {
		databases = append(databases, rm.Locations[resource].Database)
		servers = append(servers, rm.Locations[resource].Server.Text(time.Now()))
	}
	// A list that is too long for a frame is left out.
	joinIfFits := func(texts []string) string {
		if all := strings.Join(texts, ","); len(all) <= maxLocationsBytes {
			return all
		}
		return ""
	}
	maps.Copy(head, ext.Hello{Databases: joinIfFits(databases), Servers: joinIfFits(servers)}.Head())
	return head
}

// diff records the current state of a resource manager, and returns the messages that bring the remote node up to date.
// From then on, relayPhaseTwo routes requests by the recorded state.
func (a *announcer) diff(rm peers.LocalRM) []protocol.Message {
	a.mu.Lock()
	defer a.mu.Unlock()
	number := rm.Channel.Number()
	previous := a.announced[number]
	var messages []protocol.Message

	// Withdraw the resource manager if it has left, or if it must be announced again with a new identity.
	if previous != nil && (rm.Gone || !previous.sameClient(rm)) {
		messages = append(messages, &protocol.UnregisterRM{Identity: previous.identity})
		delete(a.announced, number)
		previous = nil
	}
	if rm.Gone {
		return messages
	}

	// A resource whose location has changed does not count as unchanged, so it is announced again.
	var announcedBefore, unchanged []string
	if previous != nil {
		announcedBefore = previous.resources
		unchanged = slices.DeleteFunc(slices.Clone(announcedBefore), func(id string) bool { return previous.locations[id] != rm.Locations[id] })
	}
	a.announced[number] = &announcedRM{
		channel: rm.Channel, identity: rm.Who, address: rm.Address, resources: rm.Resources, locations: rm.Locations, unnamed: rm.Unnamed,
	}
	added := difference(rm.Resources, unchanged)
	removed := difference(announcedBefore, rm.Resources)

	for part := range slices.Chunk(removed, maxResourcesPerAnnouncement) {
		messages = append(messages, &protocol.UnregisterRM{Identity: rm.Who, ResourceIDs: strings.Join(part, ",")})
	}
	for part := range slices.Chunk(added, maxResourcesPerAnnouncement) {
		messages = append(messages, &protocol.RegisterRM{Identity: rm.Who, ResourceIDs: strings.Join(part, ",")})
	}
	if previous == nil && len(added) == 0 { // a new resource manager is announced even if it has no resources
		messages = append(messages, &protocol.RegisterRM{Identity: rm.Who})
	}
	return messages
}

// difference returns the elements of a that are not in b.
func difference(a, b []string) []string {
	known := make(map[string]struct{}, len(b))
	for _, s := range b {
		known[s] = struct{}{}
	}
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { _, ok := known[s]; return ok })
}

// relayPhaseTwo passes a phase-two request from the remote node to the local resource manager that its head map names,
// and sends the response back. It runs on the link's reader goroutine and does not block.
func (a *announcer) relayPhaseTwo(conn *rpc.Conn, r rpc.Request) {
	undelivered := undeliveredResponse(r.Message)
	channel, err := ext.ParseChannel(r.Head)
	if err != nil {
		conn.Close(err)
		return
	}
	if undelivered == nil {
		conn.Close(fmt.Errorf("another node sent a message that is not an order: %T", r.Message))
		return
	}

	// reply sends a response to the remote node. head is nil if m is the client's own response.
	reply := func(m protocol.Message, head map[string]string) {
		err := conn.Reply(r, m, head)
		if err != nil && head == nil && !errors.Is(err, rpc.ErrClosed) {
			// For example, the client's response could not be encoded. Report the request as undelivered, and keep the
			// link.
			err = conn.Reply(r, undelivered, undeliveredHead(err))
		}
		if err != nil {
			conn.Close(err) // so that the remote node retries instead of waiting
		}
	}

	a.mu.Lock()
	target := a.announced[channel.Number]
	a.mu.Unlock()
	if target == nil {
		reply(undelivered, ext.Undelivered{Reason: "the client has left the node", Gone: true}.Head())
		return
	}
	a.mesh.stats.carried.Add(1)
	target.channel.Order(r.Message, a.mesh.cfg.AnswerTimeout, func(answer protocol.Message, err error) {
		if err != nil {
			reply(undelivered, undeliveredHead(err))
			return
		}
		reply(answer, nil)
	})
}

// undeliveredHead returns the head map that reports why a phase-two request got no response.
func undeliveredHead(err error) map[string]string {
	const maxReason = 1024
	reason := err.Error()
	if len(reason) > maxReason {
		reason = strings.ToValidUTF8(reason[:maxReason], "")
	}
	return ext.Undelivered{Reason: reason}.Head()
}

// undeliveredResponse returns the placeholder response body that is sent with ext.Undelivered. It returns nil if
// request is not a phase-two request.
func undeliveredResponse(request protocol.Message) protocol.Message {
	unknownOutcome := func(o *protocol.BranchOrder) protocol.BranchOutcome {
		return protocol.BranchOutcome{
			TxResult: protocol.Failure(protocol.ExceptionUnknown, "the order was not delivered"),
			XID:      o.XID, BranchID: o.BranchID, Status: protocol.BranchUnknown,
		}
	}
	switch o := request.(type) {
	case *protocol.BranchCommit:
		return &protocol.BranchCommitResult{BranchOutcome: unknownOutcome(&o.BranchOrder)}
	case *protocol.BranchRollback:
		return &protocol.BranchRollbackResult{BranchOutcome: unknownOutcome(&o.BranchOrder)}
	}
	return nil
}
