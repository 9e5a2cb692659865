package gateway

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/cluster"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/peers"
)

// session is one connection of a Seata client.
type session struct {
	server  *Server
	conn    *rpc.Conn
	channel *peers.Channel
	// transport is "seata" or "grpc", for the log.
	transport string
	from      netip.Addr
	// relayed: from is the address of a relay.
	relayed bool
	// certificate is what the client presented, or nil.
	certificate *x509.Certificate
	// known is who has registered; nil while nobody has, and always without Config.Programs.
	// Server.mu guards its changes.
	known atomic.Pointer[authenticatedProgram]
	// counted: it is in Server.beside, whose mutex guards it.
	counted bool
	// onlyNode: there is no room for it, unless it is another node's.
	onlyNode bool
	// admitsNode reports why the connection cannot become another node's, or nil.
	admitsNode func() error
	// endWithReset makes the connection's end a reset, also when this process is killed. seata-go connects
	// again only then: an end in order has it give up for good.
	endWithReset func()
	ready        chan struct{} // closed when conn and channel are set
	// guest is set, by the connection's reader, once it is a link of another node.
	guest *cluster.Guest
	// early is the reader's, too.
	early earlyRequests
	// reserver is the client id under which it has reserved rows, if it has. It is the reader's.
	reserver string
}

// handle takes one message. It runs on the connection's reader and does not
// block.
func (s *session) handle(_ *rpc.Conn, r rpc.Request) {
	<-s.ready
	if s.guest != nil {
		s.guest.Handle(r)
		return
	}
	if s.onlyNode && !cluster.IsNode(r.Head) {
		s.conn.Close(errTooMany)
		return
	}
	switch m := r.Message.(type) {
	case *protocol.RegisterTM:
		s.registerTM(r, m)
	case *protocol.RegisterRM:
		s.registerRM(r, m)
	case *protocol.UnregisterRM:
		s.unregisterRM(r, m)
	default:
		id := s.channel.Identity()
		if id == nil {
			s.keepEarly(r)
			return
		}
		if merged, ok := m.(*protocol.Merged); ok {
			s.merged(id, r, merged)
			return
		}
		ok := s.request(id, m, r.Head, func(answer protocol.Message, head map[string]string) {
			s.reply(r, answer, head)
		})
		if !ok {
			s.refuse(errNoRequest, m)
		}
	}
}

// refuse closes the connection because of a message.
func (s *session) refuse(why error, m protocol.Message) {
	s.conn.Close(fmt.Errorf("%w: %T", why, m))
}

// request has one request carried out. It returns false, and answers nothing,
// for a message that is none.
func (s *session) request(id *peers.Identity, m protocol.Message, head map[string]string, reply coordinator.Replier) bool {
	s.prove(id, m)
	from := coordinator.Caller{ClientID: id.ClientID, ApplicationID: id.ApplicationID, Group: id.Group, Qiao: id.Qiao}
	if is := s.known.Load(); is != nil {
		from.OwnOnly = is.principal.OwnOnly
	} else if action, ok := actionOfConsumer(id, m); ok { // with credentials, no application may have another's actions ended
		from.ClientID = s.channel.Provider(action)
	}
	if b, ok := m.(*protocol.BranchRegister); ok && !id.Qiao {
		ext.MoveRequestKey(b, head) // here, because the leader may be older
	}
	if query, ok := m.(*protocol.GlobalLockQuery); ok {
		switch op := ext.OpOf(head); {
		case op == ext.OpReserve:
			s.reserver = from.ClientID
		case op == ext.OpKeepAlive: // exempt from the limits, or an overload would roll transactions back
			if s.server.sharesStore() {
				s.server.cfg.Mesh.RelayKeepAlive(from, ext.ParseKeepAlive(head))
			}
			return s.server.handle(from, m, head, reply)
		case op == ext.OpIdentify && s.server.cfg.Identify != nil:
			s.server.identifyCoordinator(reply)
			return true
		case op == ext.OpReportHazard && s.server.cfg.Hazards != nil: // it needs neither a leader nor the store
			r := ext.ParseReportHazard(head)
			s.server.cfg.Hazards.Add(id.ApplicationID, ext.Hazard{
				Kind: r.Kind, XID: query.XID, Cause: r.Cause,
				BusinessKey: r.BusinessKey, Service: id.ApplicationID, Call: r.Call, Table: r.Table, Branch: r.Branch,
			}, r.Count)
			reply(&protocol.GlobalLockQueryResult{TxResult: protocol.OK()}, nil)
			return true
		}
	}
	return s.server.request(from, m, head, reply, id)
}

// identifyCoordinator answers ext.Identify.
func (s *Server) identifyCoordinator(reply coordinator.Replier) {
	s.cfg.Identify(func(names []string, err error) {
		if err != nil {
			reply(&protocol.GlobalLockQueryResult{TxResult: protocol.TxResult{Result: failed(err)}}, nil)
			return
		}
		reply(&protocol.GlobalLockQueryResult{TxResult: protocol.OK()}, ext.Identified{Names: strings.Join(names, ",")}.Head())
	})
}

// sharesStore reports whether there may be other nodes, and no log among them.
func (s *Server) sharesStore() bool { return s.cfg.Mesh != nil && s.cfg.Store == nil }

// endReservations releases what the client has reserved, wherever that is kept. The connection has ended.
func (s *session) endReservations() {
	if s.reserver != "" {
		s.server.handle(coordinator.Caller{ClientID: s.reserver, Qiao: true}, &protocol.GlobalLockQuery{},
			ext.Release{Scope: protocol.ReleaseConnection}.Head(), func(protocol.Message, map[string]string) {})
	}
}

// actionOfConsumer returns the action of a TCC branch that may be another application's to end: up to Seata 2.0 the Java consumer
// of a TCC service registers the branches.
func actionOfConsumer(id *peers.Identity, m protocol.Message) (action string, ok bool) {
	b, registers := m.(*protocol.BranchRegister)
	if !registers || b.Type != protocol.TypeTCC || id.Qiao || id.Version >= versionProvider {
		return "", false
	}
	return b.ResourceID, true
}

// reply sends an answer. A client that cannot be answered is disconnected, so
// that it asks again instead of waiting.
func (s *session) reply(r rpc.Request, m protocol.Message, head map[string]string) {
	if err := s.conn.Reply(r, m, head); err != nil && !errors.Is(err, rpc.ErrClosed) {
		s.conn.Close(err)
	}
}

func (s *session) registerTM(r rpc.Request, m *protocol.RegisterTM) {
	if cluster.IsNode(r.Head) {
		s.registerNode(r)
		return
	}
	if s.turnAway() {
		return
	}
	if err := s.identify(r, &m.Identity); err != nil {
		s.logRefusal(&m.Identity, err)
		s.reply(r, &protocol.RegisterTMResult{Result: failed(err), Version: protocol.SeataVersion}, welcome(r, ext.Extended, err.Error()))
		return
	}
	can := ext.ParseHello(r.Head).Capabilities
	if can.Has(ext.SeataUndo) { // Java's transaction manager has a connection of its own, with no RegisterRM
		s.channel.SetCapabilities(can)
	}
	qiao := can.GoSDK()
	if err := s.channel.RegisterTM(&m.Identity, qiao); err != nil {
		return // the connection has ended
	}
	unnamed := r.OneWay && !qiao // only seata-go does not wait for the answer
	if unnamed {
		if err := s.channel.RegisterUnnamed(&m.Identity); err != nil {
			return
		}
		s.endWithReset()
	}
	s.conn.SpeakAs(r)
	s.logRegistration("a transaction manager registered", &m.Identity)
	head := welcome(r, s.server.capabilities(), "")
	s.reply(r, &protocol.RegisterTMResult{Result: succeeded(), Identified: true, Version: protocol.SeataVersion}, head)
	if unnamed {
		s.server.cfg.Coordinator.ApplicationUp(m.ApplicationID)
	}
	s.handleEarly()
}

// reject ends the connection of a client that had better use another node, and reports whether it did. The client tries
// again.
func (s *session) turnAway() bool {
	if outside := s.server.cfg.Outside; outside == nil || !outside() {
		return false
	}
	s.endWithReset()
	s.conn.Close(errOutside)
	return true
}

// registerNode makes the session another node's.
func (s *session) registerNode(r rpc.Request) {
	mesh := s.server.cfg.Mesh
	if s.channel.Identity() != nil || len(s.early.requests) > 0 {
		s.refuse(errBothClientAndNode, r.Message)
		return
	}
	if err := s.admitsNode(); err != nil {
		s.server.cfg.Logger.Warn("refused a link of another node", "client", s.conn.RemoteAddr(), "reason", err)
		cluster.Refuse(s.conn, r, err)
		return
	}
	if mesh == nil {
		cluster.Refuse(s.conn, r, errAlone)
		return
	}
	s.guest = mesh.Accept(s.conn, r)
}

func (s *session) registerRM(r rpc.Request, m *protocol.RegisterRM) {
	if s.turnAway() {
		return
	}
	if err := s.identify(r, &m.Identity); err != nil {
		s.logRefusal(&m.Identity, err)
		s.reply(r, &protocol.RegisterRMResult{Result: failed(err), Version: protocol.SeataVersion}, welcome(r, ext.Extended, err.Error()))
		return
	}
	hello := ext.ParseHello(r.Head)
	s.channel.SetCapabilities(hello.Capabilities)
	s.channel.SetPreset(hello.Preset)
	if hello.Capabilities.Has(ext.CanKeepAlive) { // if its host falls silent, the rollbacks must go to another process
		s.conn.LimitReadIdle(ext.GoneAfter - time.Second)
	}
	added, err := s.channel.RegisterRM(&m.Identity, m.ResourceIDs, hello.Capabilities.GoSDK())
	switch {
	case errors.Is(err, peers.ErrEnded):
		return
	case err != nil:
		s.server.cfg.Logger.Warn("refused to register a resource manager", "client", s.conn.RemoteAddr(),
			"application", m.ApplicationID, "error", err)
		s.reply(r, &protocol.RegisterRMResult{Result: failed(err), Version: protocol.SeataVersion}, welcome(r, ext.Extended, ""))
		return
	}
	for _, h := range s.channel.Observe(m.ResourceIDs, hello) {
		if s.server.cfg.Hazards != nil {
			s.server.cfg.Hazards.Add(m.ApplicationID, h, 1)
		}
	}
	// Phase-two requests go out as the client last introduced itself: whatever it is configured for, that it
	// understands. (Java's server sends them in the server's own codec, which a client that allows another one alone
	// drops.)
	s.conn.SpeakAs(r)
	if len(added) > 0 || hello.Servers+hello.Databases == "" { // otherwise it only has news of a database
		s.logRegistration("a resource manager registered", &m.Identity, "resources", protocol.HideCredentials(m.ResourceIDs))
	}
	can := ext.Extended | s.server.capabilities().If(hello.Capabilities.Has(ext.SeataUndo)) // Java sends no RegisterTM on this connection
	s.reply(r, &protocol.RegisterRMResult{Result: succeeded(), Identified: true, Version: protocol.SeataVersion}, welcome(r, can, ""))
	for _, resource := range added {
		s.server.cfg.Coordinator.ResourceUp(resource)
	}
	s.handleEarly()
}

// prove takes a request about a resource for the resource manager's registration there,
// unless there is one. Our own clients register each, and the branches of a saga name
// their steps.
func (s *session) prove(id *peers.Identity, m protocol.Message) {
	var of protocol.BranchType
	var resource string
	switch m := m.(type) {
	case *protocol.BranchRegister:
		of, resource = m.Type, m.ResourceID
	case *protocol.BranchReport:
		of, resource = m.Type, m.ResourceID
	case *protocol.GlobalLockQuery:
		of, resource = m.Type, m.ResourceID
	}
	if id.Qiao || of == protocol.TypeSaga || !s.channel.Prove(of, resource) {
		return
	}
	s.server.cfg.Logger.Info("a client is treated as the resource manager of a resource that its request names", "client", s.conn.RemoteAddr(), "transport", s.transport,
		"application", id.ApplicationID, "resource", protocol.HideCredentials(resource))
	s.server.cfg.Coordinator.ResourceUp(resource)
}

func (s *session) unregisterRM(r rpc.Request, m *protocol.UnregisterRM) {
	s.channel.Unregister(m.ResourceIDs)
	s.logRegistration("a resource manager withdrew resources", &m.Identity, "resources", protocol.HideCredentials(m.ResourceIDs))
	s.reply(r, &protocol.UnregisterRMResult{Result: succeeded(), Identified: true, Version: protocol.SeataVersion}, welcome(r, ext.Extended, ""))
}

// capabilities are those that clients are told.
func (s *Server) capabilities() ext.Capabilities {
	const always = ext.Node | ext.CanWaitLong | ext.CanRevoke | ext.SeataUndo | ext.CanTrackReads
	const reports = ext.CanReport | ext.CanWarn | ext.CanShowCalls | ext.CanShowHiddenErrors
	return always | ext.ReserveFirst.If(s.sharesStore()) | reports.If(s.cfg.Hazards != nil) | ext.CanIdentify.If(s.cfg.Identify != nil)
}

// welcome is the head map of the answer to a registration. Seata's clients get none.
func welcome(r rpc.Request, can ext.Capabilities, refusal string) map[string]string {
	if !ext.ParseHello(r.Head).Capabilities.SpeaksExtensions() {
		return nil
	}
	return ext.Welcome{Capabilities: can, Reason: refusal}.Head()
}

func succeeded() protocol.Result { return protocol.Result{Code: protocol.ResultSuccess} }

func failed(err error) protocol.Result {
	return protocol.Result{Code: protocol.ResultFailed, Message: err.Error()}
}

func (s *session) application() string {
	if id := s.channel.Identity(); id != nil {
		return id.ApplicationID
	}
	return ""
}

func (s *session) logRefusal(who *protocol.Identity, why error) {
	if !s.server.shouldLogRefusal(clientOrigin{who.ApplicationID, s.from}) {
		return
	}
	s.server.cfg.Logger.Warn("refused to register a program", "client", s.conn.RemoteAddr(), "transport", s.transport,
		"application", who.ApplicationID, "reason", why)
}

func (s *session) logRegistration(message string, who *protocol.Identity, more ...any) {
	s.server.cfg.Logger.Info(message, append([]any{"client", s.conn.RemoteAddr(), "transport", s.transport,
		"application", who.ApplicationID, "group", who.Group, "version", who.Version}, more...)...)
}

// logEnd logs why a connection ended: quietly when the peer went, we shut
// down or the log knows it already, else so that the peer's operator can be told.
func (s *Server) logEnd(message string, nc net.Conn, err error, more ...any) {
	args := append([]any{"client", nc.RemoteAddr(), "reason", err}, more...)
	switch {
	case errors.Is(err, errShutdown), errors.Is(err, errTooMany), errors.Is(err, io.EOF), errors.Is(err, net.ErrClosed),
		errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		s.cfg.Logger.Debug(message, args...)
	case errors.As(err, new(*certs.Error)) && !s.tlsFailures.isNew(remoteOf(nc).Addr(), err):
		s.cfg.Logger.Debug(message, args...)
	default:
		s.cfg.Logger.Warn(message, args...)
	}
}
