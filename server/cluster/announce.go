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

const (
	// announcing caps the announcements that the far end has not answered.
	announcing = 64
	// announceTimeout is how long it has for one. A link that is slower is closed.
	announceTimeout = 10 * time.Second
	// announceMax is how many resources one announcement names at most.
	announceMax = 500
	// maxLocations caps each list of ext.Hello, so that an announcement's head map fits a frame.
	maxLocations = 24 << 10
)

// announcer tells the far end of one link which resource managers are connected here, and takes its phase-two requests
// to them.
type announcer struct {
	mesh *Mesh

	mu sync.Mutex
	// announced has what the far end knows, by the channels' numbers.
	announced map[uint64]*announced
}

type announced struct {
	channel   *peers.Channel
	who       protocol.Identity
	address   netip.AddrPort
	resources []string
	locations map[string]peers.Location
	unnamed   bool
}

// announce tells the far end all and then each change, until the link or ctx ends.
func (a *announcer) announce(ctx context.Context, conn *rpc.Conn) error {
	watch := a.mesh.cfg.Peers.Watch()
	defer watch.Close()
	window := make(chan struct{}, announcing)
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-conn.Done():
			return conn.Err()
		case <-watch.Changed():
		}
		for _, rm := range watch.Take() {
			for _, m := range a.diff(rm) {
				select {
				case window <- struct{}{}:
				case <-conn.Done():
					return conn.Err()
				}
				conn.Ask(m, withLocations(headOf(rm), rm, m), announceTimeout, func(r rpc.Response, err error) {
					<-window
					a.answered(conn, m, r, err)
				})
			}
		}
	}
}

// answered closes a link on which an announcement is lost: the next one begins
// anew.
func (a *announcer) answered(conn *rpc.Conn, m protocol.Message, r rpc.Response, err error) {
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

func headOf(rm peers.LocalRM) map[string]string {
	return ext.Channel{
		Number: rm.Channel.Number(), Address: rm.Address, Unnamed: rm.Unnamed, Capabilities: rm.Channel.Capabilities() | ext.Listed,
	}.Head()
}

// withLocations adds what the client has said of the databases that m registers.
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
	list := func(texts []string) string {
		if all := strings.Join(texts, ","); len(all) <= maxLocations {
			return all
		}
		return ""
	}
	maps.Copy(head, ext.Hello{Databases: list(databases), Servers: list(servers)}.Head())
	return head
}

// diff notes how a resource manager is now and returns what the far end has to be told of it. From then on the far
// end's phase-two requests are for what was noted.
func (a *announcer) diff(rm peers.LocalRM) []protocol.Message {
	a.mu.Lock()
	defer a.mu.Unlock()
	number := rm.Channel.Number()
	before := a.announced[number]
	var news []protocol.Message
	if before != nil && (rm.Gone || before.who != rm.Who || before.address != rm.Address || before.unnamed != rm.Unnamed) {
		news = append(news, &protocol.UnregisterRM{Identity: before.who})
		delete(a.announced, number)
		before = nil
	}
	if rm.Gone {
		return news
	}
	var known, current []string
	if before != nil {
		known = before.resources
		current = slices.DeleteFunc(slices.Clone(known), func(id string) bool { return before.locations[id] != rm.Locations[id] })
	}
	a.announced[number] = &announced{rm.Channel, rm.Who, rm.Address, rm.Resources, rm.Locations, rm.Unnamed}
	added, removed := difference(rm.Resources, current), difference(known, rm.Resources)
	for part := range slices.Chunk(removed, announceMax) {
		news = append(news, &protocol.UnregisterRM{Identity: rm.Who, ResourceIDs: strings.Join(part, ",")})
	}
	for part := range slices.Chunk(added, announceMax) {
		news = append(news, &protocol.RegisterRM{Identity: rm.Who, ResourceIDs: strings.Join(part, ",")})
	}
	if before == nil && len(added) == 0 {
		news = append(news, &protocol.RegisterRM{Identity: rm.Who})
	}
	return news
}

// difference is what a has and b has not.
func difference(a, b []string) []string {
	known := make(map[string]struct{}, len(b))
	for _, s := range b {
		known[s] = struct{}{}
	}
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { _, ok := known[s]; return ok })
}

// relayPhaseTwo hands a phase-two request of the far end to the resource manager it names. It runs on the link's reader
// and does not block.
func (a *announcer) relayPhaseTwo(conn *rpc.Conn, r rpc.Request) {
	undelivered := noOutcome(r.Message)
	channel, err := ext.ParseChannel(r.Head)
	if err == nil && undelivered == nil {
		err = fmt.Errorf("another node sent a message that is not an order: %T", r.Message)
	}
	if err != nil {
		conn.Close(err)
		return
	}
	reply := func(m protocol.Message, head map[string]string) {
		err := conn.Reply(r, m, head)
		if err != nil && head == nil && !errors.Is(err, rpc.ErrClosed) {
			// Such as an answer that cannot be written: no reason to end the link.
			err = conn.Reply(r, undelivered, undeliveredHead(err))
		}
		if err != nil {
			conn.Close(err) // so that the far end asks again instead of waiting
		}
	}
	a.mu.Lock()
	to := a.announced[channel.Number]
	a.mu.Unlock()
	if to == nil {
		reply(undelivered, ext.Undelivered{Reason: "the client has left the node", Gone: true}.Head())
		return
	}
	a.mesh.stats.carried.Add(1)
	to.channel.Order(r.Message, a.mesh.cfg.AnswerTimeout, func(answer protocol.Message, err error) {
		if err != nil {
			reply(undelivered, undeliveredHead(err))
			return
		}
		reply(answer, nil)
	})
}

// undeliveredHead is the head map of a phase-two request that got no response.
func undeliveredHead(err error) map[string]string {
	const maxReason = 1024
	why := err.Error()
	if len(why) > maxReason {
		why = strings.ToValidUTF8(why[:maxReason], "")
	}
	return ext.Undelivered{Reason: why}.Head()
}

// noOutcome is the body that goes with ext.Undelivered, or nil for what is no phase-two request.
func noOutcome(order protocol.Message) protocol.Message {
	none := func(o *protocol.BranchOrder) protocol.BranchOutcome {
		return protocol.BranchOutcome{
			TxResult: protocol.Failure(protocol.ExceptionUnknown, "the order was not delivered"),
			XID:      o.XID, BranchID: o.BranchID, Status: protocol.BranchUnknown,
		}
	}
	switch o := order.(type) {
	case *protocol.BranchCommit:
		return &protocol.BranchCommitResult{BranchOutcome: none(&o.BranchOrder)}
	case *protocol.BranchRollback:
		return &protocol.BranchRollbackResult{BranchOutcome: none(&o.BranchOrder)}
	}
	return nil
}
