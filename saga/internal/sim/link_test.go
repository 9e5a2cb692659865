package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// The defaults of client.Config.
const (
	tmTimeout       = 30 * time.Second
	rmTimeout       = 15 * time.Second
	phaseTwoTimeout = time.Minute
)

// link implements saga.Coordinator in place of package client, whose heartbeats cannot be suspended and whose jitter
// cannot be seeded. It sends the same messages as the client, and retries within the same timeouts.
type link struct {
	rm.Coordinator // This supplies the methods that sagas do not use.
	p              *process
}

func (l link) Identity() (application, group string) { return "shop", "default" }

func (l link) RegisterResource(_ context.Context, r rm.Resource) error {
	if !l.p.turn(named("connect")) {
		return errDead
	}
	l.p.connected = true
	return l.p.resources.Add(r)
}

func (l link) Begin(ctx context.Context, name string, timeout time.Duration) (string, error) {
	asked := time.Now()
	millis, long := ext.SplitTimeout(timeout)
	if l.p.world.plan.shortTimeouts {
		long = ext.Millis{}
	}
	answer, err := l.call(ctx, tmTimeout, &protocol.GlobalBegin{Name: name, TimeoutMillis: millis},
		ext.Begin{BusinessKey: txlabel.Key.From(ctx), Timeout: long}.Head())
	if err != nil {
		return "", err
	}
	xid := answer.(*protocol.GlobalBeginResult).XID
	l.p.world.transaction(xid).requestedAt = asked
	return xid, nil
}

func (l link) Report(ctx context.Context, xid string, status protocol.GlobalStatus) (protocol.GlobalStatus, error) {
	answer, err := l.call(ctx, tmTimeout, &protocol.GlobalReport{Global: protocol.Global{XID: xid}, Status: status},
		ext.Rollback{Cause: txlabel.Cause.From(ctx)}.Head())
	if err != nil {
		return protocol.StatusUnKnown, err
	}
	return answer.(*protocol.GlobalReportResult).Status, nil
}

func (l link) Status(ctx context.Context, xid string) (protocol.GlobalStatus, error) {
	answer, err := l.call(ctx, tmTimeout, &protocol.GlobalStatusRequest{Global: protocol.Global{XID: xid}}, nil)
	if err != nil {
		return protocol.StatusUnKnown, err
	}
	return answer.(*protocol.GlobalStatusResult).Status, nil
}

func (l link) RegisterBranch(ctx context.Context, r rm.Registration) (int64, error) {
	answer, err := l.call(ctx, rmTimeout, &protocol.BranchRegister{XID: r.XID, Type: r.Type, ResourceID: r.ResourceID, ApplicationData: r.ApplicationData},
		ext.Register{RequestKey: r.RequestKey}.Head())
	if err != nil {
		return 0, err
	}
	return answer.(*protocol.BranchRegisterResult).BranchID, nil
}

func (l link) ReportBranch(ctx context.Context, r rm.Report) error {
	_, err := l.call(ctx, rmTimeout, &protocol.BranchReport{XID: r.XID, BranchID: r.ID, Status: r.Status, ResourceID: r.ResourceID, Type: r.Type}, nil)
	return err
}

// call sends a request to the coordinator, and retries until it gets a response or the timeout expires. After a
// successful call, the caller has the turn.
func (l link) call(ctx context.Context, timeout time.Duration, request protocol.Message, head ext.Head) (protocol.Message, error) {
	p, w := l.p, l.p.world
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	name := func() string { return fmt.Sprintf("%T %v", request, request) }
	sent := false
	for p.turn(name) && ctx.Err() == nil {
		if o := w.coordinatorOutage.affecting(p); o != nil {
			p.await(ctx, o.over)
			continue
		}
		sent = true
		var answer protocol.Message
		var answerHead ext.Head
		answered := make(chan struct{})
		from := coordinator.Caller{ClientID: fmt.Sprintf("shop:10.0.0.%d:1", p.slot), ApplicationID: "shop", Group: "default", Qiao: true}
		w.coordinator.Handle(from, request, head, func(m protocol.Message, head map[string]string) {
			answer = m
			answerHead = head
			close(answered)
		})
		<-answered
		if !p.turn(name) {
			break
		}
		if !w.faultHappens(w.plan.lostAnswers) {
			return answer, refusal(answer, answerHead)
		}
		w.note(p, "loses the coordinator's answer to a %T", request)
		p.sleep(ctx, timeout/3)
	}
	return nil, &rm.Unavailable{Op: fmt.Sprintf("%T", request), SafeToRetry: !sent, Cause: context.Cause(ctx)}
}

func refusal(answer protocol.Message, head ext.Head) error {
	result, _ := protocol.ResultOf(answer)
	if result.Code == protocol.ResultSuccess {
		return nil
	}
	kind := rm.ErrRefused
	switch result.Exception {
	case protocol.ExceptionGlobalTransactionNotExist, protocol.ExceptionGlobalTransactionNotActive,
		protocol.ExceptionGlobalTransactionStatusInvalid, protocol.ExceptionTransactionTimeout:
		kind = rm.ErrNotActive
	}
	return ext.ParseFailure(head).Code.Wrap(fmt.Errorf("%w: %s", kind, result.Message))
}
