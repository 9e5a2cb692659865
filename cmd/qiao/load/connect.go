package load

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

const (
	transactionGroup = "default_tx_group"
	// heartbeatInterval is the heartbeat interval of Seata's clients. The server closes a connection that is silent for three
	// intervals.
	heartbeatInterval = 5 * time.Second
)

// runCounters holds the counters that all connections and simulated clients of a
// load test share. callbacks counts the phase-two requests that have arrived.
type runCounters struct {
	committed, conflicts, errors atomic.Uint64
	registered, callbacks        atomic.Uint64
	// refused counts the errors in which the server refused to begin a transaction.
	refused atomic.Uint64
	latency latencies
	// expected counts the branches of decided transactions. Each is due one phase-two request.
	expected atomic.Uint64
	// firstError is the first error passed to countError.
	firstError atomic.Pointer[error]
}

// countError counts a failed request.
func (n *runCounters) countError(err error) {
	n.errors.Add(1)
	n.firstError.CompareAndSwap(nil, &err)
}

// backlog returns the number of phase-two requests that have yet to arrive. It is clamped at 0, because a request can
// arrive before the commit response that makes it expected.
func (n *runCounters) backlog() int64 {
	return max(0, int64(n.expected.Load())-int64(n.callbacks.Load()))
}

// connect opens a connection and registers it as both a transaction manager and a resource manager.
func connect(ctx context.Context, o Options, target string, counts *runCounters) (*rpc.Conn, error) {
	nc, err := o.dial(ctx, target)
	var tlsErr *certs.Error
	if errors.As(err, &tlsErr) {
		return nil, fmt.Errorf("connect: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("connect: %w; is a server running there?", err)
	}
	conn := rpc.New(nc, rpc.Options{WriteIdle: heartbeatInterval, Handler: counts.handlePhaseTwo})
	if err := register(ctx, conn, o, target); err != nil {
		disconnect(conn)
		return nil, err
	}
	return conn, nil
}

func disconnect(conn *rpc.Conn) {
	conn.Close(nil)
	conn.Wait()
}

func register(ctx context.Context, conn *rpc.Conn, o Options, target string) error {
	identity := protocol.Identity{Version: protocol.SeataVersion, ApplicationID: o.Application, Group: transactionGroup}
	// At a fixed rate, announce Qiao's extensions, so that an overloaded server refuses begins as promptly as it does
	// for the Go SDK. The begins of Seata's clients queue for seconds instead.
	var hello ext.Hello
	if o.Rate > 0 {
		hello = ext.Hello{Capabilities: ext.Extended | ext.Listed, Preset: ext.AllSafeguards}
	}
	tm, err := conn.Call(ctx, &protocol.RegisterTM{Identity: identity}, ext.Hello{Capabilities: hello.Capabilities, Token: o.Token}.Head())
	if err != nil {
		return fmt.Errorf("register at %s: %w", target, err)
	}
	if result, ok := tm.Message.(*protocol.RegisterTMResult); !ok || !result.Identified {
		return fmt.Errorf("register at %s: %w", target, refusalReason(ctx, conn, identity, o.Token, tm))
	}
	rm, err := conn.Call(ctx, &protocol.RegisterRM{Identity: identity, ResourceIDs: o.resourceID()}, hello.Head())
	if err != nil {
		return fmt.Errorf("register at %s: %w", target, err)
	}
	if result, ok := rm.Message.(*protocol.RegisterRMResult); !ok || !result.Identified {
		return fmt.Errorf("register at %s: %w", target, errRefused)
	}
	return nil
}

// refusalReason returns the reason why the server refused a registration. The server explains a problem with
// credentials only to clients that announce Qiao's extensions, which the load generator does not always do. If response
// has no reason, refusalReason therefore registers again with the extensions.
func refusalReason(ctx context.Context, conn *rpc.Conn, identity protocol.Identity, token string, response rpc.Response) error {
	if ext.ParseWelcome(response.Head).Reason == "" {
		extendedHead := ext.Hello{Capabilities: ext.Extended, Token: token}.Head()
		response, _ = conn.Call(ctx, &protocol.RegisterTM{Identity: identity}, extendedHead)
	}
	if reason := ext.ParseWelcome(response.Head).Reason; reason != "" {
		return errors.New("the server refuses it: " + reason)
	}
	return errRefused
}

var errRefused = errors.New("the server refused the registration; its log says why (a server that wants TLS needs --tls-ca-file)")

// handlePhaseTwo responds to the server's phase-two requests immediately, because the generated branches have no work to do.
func (n *runCounters) handlePhaseTwo(conn *rpc.Conn, r rpc.Request) {
	var answer protocol.Message
	switch m := r.Message.(type) {
	case *protocol.BranchCommit:
		answer = &protocol.BranchCommitResult{BranchOutcome: outcome(m.BranchOrder, protocol.BranchPhaseTwoCommitted)}
	case *protocol.BranchRollback:
		answer = &protocol.BranchRollbackResult{BranchOutcome: outcome(m.BranchOrder, protocol.BranchPhaseTwoRollbacked)}
	default: // such as the daily UndoLogDelete
		return
	}
	n.callbacks.Add(1)
	if err := conn.Reply(r, answer, nil); err != nil {
		n.errors.Add(1)
	}
}

func outcome(o protocol.BranchOrder, status protocol.BranchStatus) protocol.BranchOutcome {
	return protocol.BranchOutcome{TxResult: protocol.OK(), XID: o.XID, BranchID: o.BranchID, Status: status}
}
