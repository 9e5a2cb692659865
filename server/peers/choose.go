package peers

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/txn"
)

// This file chooses the client that gets a phase-two request, the coordinator's
// request to commit or roll back a branch. The process that registered the branch
// may be gone, so another process that serves the same resource (a database or TCC
// action) may have to do the work.
//
// A channel is one client's connection, to this node or to another node. A host is
// the group of channels of one application at one IP address. A txn.Reach says which
// clients are eligible: those of the branch's own application, those of any
// application, or preferably (GoFirst) or only (GoOnly) those that use Qiao's Go
// SDK.

// ErrNoChannel means that no connected client serves the resource. The condition is temporary, because a client may
// reconnect.
var ErrNoChannel = errors.New("no connected client serves the resource")

// Send sends a phase-two request (called an order in identifiers) to a client that serves the resource. It does not
// block. It calls done exactly once, from any goroutine, with the response or an error. It is an error if no response
// arrives within timeout, or if the response does not match the request.
//
// Send chooses the first channel that exists of the following:
//   - the channel of clientID, the client that registered the branch;
//   - a channel of the same application at the same IP address;
//   - any channel of the same application;
//   - a channel of another application, if reach allows that or clientID is empty;
//   - a channel of the same application that does not name its resources (see RegisterUnnamed).
//
// Among equally good channels, a client of this node is preferred to a client of another node. Except under XA, retries
// of a failed request go to the application's other processes in turn, and a process that keeps failing is skipped (see
// failing.go).
//
// A resource ID with an address such as localhost may refer to a different database on each machine. A request for that
// resource therefore goes to another application only on the machine of clientID. A client on another machine would
// find nothing to undo, and report success. apart.go covers other databases that share a name.
func (r *Registry) Send(resourceID, clientID string, reach txn.Reach, order protocol.Message,
	timeout time.Duration, done func(protocol.Message, error),
) {
	r.send(&request{resourceID: resourceID, clientID: clientID, reach: reach, order: order, timeout: timeout, done: done}, nil /* closed */)
}

// request holds the arguments of one call of Send.
type request struct {
	resourceID, clientID string
	reach                txn.Reach
	order                protocol.Message
	timeout              time.Duration
	done                 func(protocol.Message, error)
}

// send sends the request to the best channel that is not in closed. That list holds the channels that turned out to be
// closed before they received the request. They may still be in the registry, because another node's reply can arrive
// before its notice that the channel has closed.
func (r *Registry) send(s *request, closed []*Channel) {
	c := r.choose(s.resourceID, s.clientID, s.reach, closed...)
	if c == nil {
		s.done(nil, r.noChannelError(s, closed))
		return
	}
	c = r.avoidSilentNode(c, s, closed)
	branch, canMove := movableBranch(s.order)
	if canMove {
		c = r.avoidFailing(c, s, branch, closed)
	}
	r.warnOfLocalDatabase(c, s)
	sent := time.Now()
	c.carrier.Go(s.order, s.timeout, func(response protocol.Message, err error) {
		// ErrEnded means that the client has not received the request, so another channel can safely take it.
		if errors.Is(err, ErrEnded) {
			r.send(s, append(closed, c))
			return
		}
		if canMove {
			r.failed.record(c, s.resourceID, branch, sent, response)
		}
		if err != nil {
			s.done(nil, requestError(c, err))
			return
		}
		if err := checkResponse(s.order, response); err != nil {
			r.logger.Warn("a resource manager gave an invalid answer", "client", c.Identity().ClientID,
				"resource", protocol.HideCredentials(s.resourceID), "order", fmt.Sprintf("%T", s.order), "error", err)
			s.done(nil, requestError(c, err))
			return
		}
		if s.reach == txn.GoFirst && !c.Capabilities().GoSDK() {
			// Java may be unable to restore rows that a Go service wrote, so its
			// failure must not be final.
			response = retryInGoService(c, response)
		}
		s.done(response, nil)
	})
}

// avoidSilentNode returns preferred, unless that leads through a node that has fallen silent, and the same application has
// another connection from the same host. The link to a frozen node ends only after seconds.
func (r *Registry) avoidSilentNode(preferred *Channel, req *request, closed []*Channel) *Channel {
	if route, relayed := preferred.carrier.(interface{ Silent() bool }); !relayed || !route.Silent() {
		return preferred
	}
	other := r.choose(req.resourceID, req.clientID, req.reach, append(slices.Clip(closed), preferred)...)
	sameHost := other != nil && other.remote.Addr() == preferred.remote.Addr() && other.Identity().ApplicationID == preferred.Identity().ApplicationID
	if !sameHost || other.node == preferred.node {
		return preferred
	}
	return other
}

// requestError wraps the error of a phase-two request with the ID of the client. To a timeout, it also adds the likely
// causes.
func requestError(c *Channel, err error) error {
	if errors.Is(err, rpc.ErrTimeout) {
		err = fmt.Errorf("it is connected, but something holds up its order: a lock in its database, which `qiao doctor --driver … --dsn …` finds, or a call that hangs, which a restart of the service ends: %w", err)
	}
	return fmt.Errorf("resource manager %s: %w", c.Identity().ClientID, err)
}

// noChannelError returns an error that wraps ErrNoChannel and explains why no client can take the request.
func (r *Registry) noChannelError(req *request, closed []*Channel) error {
	resource := protocol.HideCredentials(req.resourceID)
	if req.reach == txn.GoFirst || req.reach == txn.GoOnly {
		if other := r.choose(req.resourceID, req.clientID, txn.AnyApplication, closed...); other != nil {
			return fmt.Errorf("%w %s for a branch of %s, whose rows %s might not restore exactly; %s",
				ErrNoChannel, resource, req.clientID, other.Identity().ClientID, waitForGoAdvice)
		}
	}
	return fmt.Errorf("%w %s%s", ErrNoChannel, resource, r.renameHint(req.resourceID, req.clientID))
}

// choose returns the best channel by the rules of Send, ignoring the excluded channels. It returns nil if there is
// none.
func (r *Registry) choose(resourceID, clientID string, reach txn.Reach, excluded ...*Channel) *Channel {
	if reach == txn.GoFirst {
		if c := r.choose(resourceID, clientID, txn.GoOnly, excluded...); c != nil {
			return c
		}
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	fits := func(c *Channel) bool {
		return c.allowedByReach(reach, resourceID) && !slices.Contains(excluded, c) && !c.isApartFrom(clientID, resourceID)
	}
	// A matching client ID is not enough, because a new process may have reused the port of a process that has exited.
	for _, c := range r.clients[clientID] {
		if c.serves(resourceID) && fits(c) {
			return c
		}
	}

	application, address := splitClientID(clientID)
	wanted := hostKey{application: application, ip: address.Addr()}
	anyApplication := reach != txn.SameApplication || clientID == ""
	sameMachineOnly := anyApplication && wanted.ip.IsValid() && isLocal(resourceID)
	hostFits := func(key hostKey) bool {
		if key.application == application {
			return true
		}
		return anyApplication && (!sameMachineOnly || key.ip == wanted.ip)
	}
	best := r.nearest(resourceID, wanted, hostFits, fits)
	if best != nil {
		return best
	}

	if parts := splitResources(resourceID); len(parts) > 1 {
		// The ID contains commas, so the client's registration split it into parts.
		// Channel.Prove adds the whole ID when the client registers a branch, but
		// only at one node. So look for a channel that serves all parts.
		best = r.nearest(parts[0], wanted, hostFits, func(c *Channel) bool {
			return fits(c) && !slices.ContainsFunc(parts, func(part string) bool { return !c.serves(part) })
		})
	}
	if best == nil {
		best = r.nearestUnnamed(wanted, fits)
	}
	return best
}

// nearest returns the best-ranked channel for the resource that passes both filters, or nil. The caller must hold r.mu.
func (r *Registry) nearest(resource string, wanted hostKey, hostFits func(hostKey) bool, fits func(*Channel) bool) (best *Channel) {
	bestRank := rankNone
	for key, h := range r.resources[resource] {
		if !hostFits(key) {
			continue
		}
		for c := range h.latest() {
			if rank := rankOf(key, wanted, c.serves(resource)); rank < bestRank && fits(c) {
				best = c
				bestRank = rank
			}
		}
	}
	return best
}

// Ranks of a channel for a phase-two request. A lower rank is better.
//
// A channel that registered the resource itself comes before a stand-in, which only shares its host and node with a
// channel that did. Seata's Java server does not make this distinction, so it may ask a process that has never heard of
// the resource although a suitable process is connected.
//
// Within each rank, clients of this node come first. The first three ranks are 0, 2
// and 4, to leave room for rankElsewhere, which is added for a client of another
// node. rankStandIn (6) is added for a stand-in, so rankNone (12) is worse than
// every real rank.
const (
	rankSameHost = 2 * iota
	rankSameApplication
	rankOtherApplication
	rankStandIn
	rankNone      = 2 * rankStandIn
	rankElsewhere = 1
)

// rankOf returns the rank of a channel on the host have, for a branch that was registered from the host want.
// registered is false for a stand-in.
func rankOf(have, want hostKey, registered bool) int {
	rank := rankOtherApplication
	switch {
	case have.application == want.application && have.ip == want.ip:
		rank = rankSameHost
	case have.application == want.application:
		rank = rankSameApplication
	}
	if !registered {
		rank += rankStandIn
	}
	if have.node != "" {
		rank += rankElsewhere
	}
	return rank
}

// splitClientID parses "applicationId:ip:port". The application ID may itself contain colons. For a malformed client
// ID, it returns the text before the first colon and the zero address, which matches no channel.
func splitClientID(clientID string) (application string, address netip.AddrPort) {
	colon := strings.LastIndexByte(clientID, ':')                     // before the port
	if bracket := strings.LastIndexByte(clientID, '['); bracket > 0 { // An IPv6 address, as in app:[::1]:8080.
		colon = bracket - 1
	} else if colon > 0 {
		colon = strings.LastIndexByte(clientID[:colon], ':')
	}
	if colon > 0 {
		if address, err := netip.ParseAddrPort(clientID[colon+1:]); err == nil {
			return clientID[:colon], netip.AddrPortFrom(address.Addr().Unmap(), address.Port())
		}
	}
	application, _, _ = strings.Cut(clientID, ":")
	return application, netip.AddrPort{}
}

// checkResponse returns an error unless response is a valid response to the
// phase-two request order.
func checkResponse(order, response protocol.Message) error {
	var requested *protocol.BranchOrder
	var outcome *protocol.BranchOutcome
	switch o := order.(type) {
	case *protocol.BranchCommit:
		requested = &o.BranchOrder
		if a, ok := response.(*protocol.BranchCommitResult); ok {
			outcome = &a.BranchOutcome
		}
	case *protocol.BranchRollback:
		requested = &o.BranchOrder
		if a, ok := response.(*protocol.BranchRollbackResult); ok {
			outcome = &a.BranchOutcome
		}
	}
	switch {
	case outcome == nil:
		return fmt.Errorf("it answered %T with %T", order, response)
	case outcome.XID != requested.XID || outcome.BranchID != requested.BranchID:
		return fmt.Errorf("asked for branch %d of %s it answered for branch %d of %q",
			requested.BranchID, requested.XID, outcome.BranchID, outcome.XID)
	case outcome.Status < protocol.BranchUnknown || outcome.Status > protocol.BranchStopRetry:
		return fmt.Errorf("it answered with branch status %d, which does not exist", outcome.Status)
	}
	return nil
}
