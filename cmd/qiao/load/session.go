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
	group = "default_tx_group"
	// heartbeat is what Seata's clients do; the server gives up a connection
	// after three times as long in silence.
	heartbeat = 5 * time.Second
)

// tally counts what all connections and callers of a run do.
type tally struct {
	committed, conflicts, errors atomic.Uint64
	registered, callbacks        atomic.Uint64
	// refused are those of the errors with which no transaction began.
	refused atomic.Uint64
	latency latencies
	// expected orders: the branches of decided transactions.
	expected atomic.Uint64
	// firstError is why the first of the errors was one.
	firstError atomic.Pointer[error]
}

// fail counts a request without a proper answer.
func (n *tally) fail(err error) {
	n.errors.Add(1)
	n.firstError.CompareAndSwap(nil, &err)
}

// backlog is how many orders are still to come. Some come before the answer to
// the commit that makes them expected.
func (n *tally) backlog() int64 { return max(0, int64(n.expected.Load())-int64(n.callbacks.Load())) }

// connect opens a connection that is a transaction manager and a resource
// manager at once.
func connect(ctx context.Context, o Options, target string, counts *tally) (*rpc.Conn, error) {
	nc, err := o.dial(ctx, target)
	if insecure := new(certs.Error); errors.As(err, &insecure) {
		return nil, fmt.Errorf("connect: %w", err)
	} else if err != nil {
		return nil, fmt.Errorf("connect: %w; is a server running there?", err)
	}
	conn := rpc.New(nc, rpc.Options{WriteIdle: heartbeat, Handler: counts.handle})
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
	identity := protocol.Identity{Version: protocol.SeataVersion, ApplicationID: o.Application, Group: group}
	can := ext.Extended.If(o.Rate > 0) // to be refused as promptly as the Go SDK; the begins of Seata's clients queue for seconds
	tm, err := conn.Call(ctx, &protocol.RegisterTM{Identity: identity}, ext.Hello{Capabilities: can, Token: o.Token}.Head())
	if err != nil {
		return fmt.Errorf("register at %s: %w", target, err)
	}
	if result, ok := tm.Message.(*protocol.RegisterTMResult); !ok || !result.Identified {
		return fmt.Errorf("register at %s: %w", target, refusal(ctx, conn, identity, o.Token, tm))
	}
	rm, err := conn.Call(ctx, &protocol.RegisterRM{Identity: identity, ResourceIDs: o.resourceID()}, ext.Hello{Capabilities: can}.Head())
	if err != nil {
		return fmt.Errorf("register at %s: %w", target, err)
	}
	if result, ok := rm.Message.(*protocol.RegisterRMResult); !ok || !result.Identified {
		return fmt.Errorf("register at %s: %w", target, errRefused)
	}
	return nil
}

// refusal is why the server refuses a registration. Of a program's credentials it tells that only to clients
// that are Qiao's, which the load may not be: so it is asked again.
func refusal(ctx context.Context, conn *rpc.Conn, identity protocol.Identity, token string, answer rpc.Response) error {
	if ext.ParseWelcome(answer.Head).Reason == "" {
		asking := ext.Hello{Capabilities: ext.Extended, Token: token}.Head()
		answer, _ = conn.Call(ctx, &protocol.RegisterTM{Identity: identity}, asking)
	}
	if reason := ext.ParseWelcome(answer.Head).Reason; reason != "" {
		return errors.New("the server refuses it: " + reason)
	}
	return errRefused
}

var errRefused = errors.New("the server refused the registration; its log says why (a server that wants TLS needs --tls-ca-file)")

// handle answers the server's orders at once: a branch of the load has nothing
// to do in phase two.
func (n *tally) handle(conn *rpc.Conn, r rpc.Request) {
	var answer protocol.Message
	switch m := r.Message.(type) {
	case *protocol.BranchCommit:
		answer = &protocol.BranchCommitResult{BranchOutcome: outcome(m.BranchOrder, protocol.BranchPhaseTwoCommitted)}
	case *protocol.BranchRollback:
		answer = &protocol.BranchRollbackResult{BranchOutcome: outcome(m.BranchOrder, protocol.BranchPhaseTwoRollbacked)}
	default: // the daily UndoLogDelete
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
