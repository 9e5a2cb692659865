package client

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// Sagas implements saga.Coordinator: the requests of a resource manager, and two of a transaction manager.
type Sagas struct {
	rm.Coordinator
	transactions transactions
}

// Saga returns the coordinator for a saga.Engine.
func (c *Client) Saga() Sagas { return Sagas{c.RM(), transactions{c}} }

// Identity returns the application and the group under which the coordinator finds
// the engine.
func (s Sagas) Identity() (application, group string) {
	cfg := s.transactions.c.cfg
	return cfg.ApplicationID, cfg.Group
}

// Begin starts the global transaction of a saga and returns its XID. It is safe to retry: an orphaned transaction
// times out.
func (s Sagas) Begin(ctx context.Context, name string, timeout time.Duration) (string, error) {
	return s.transactions.Begin(ctx, name, timeout)
}

// Report sends a saga's status to the coordinator and returns the resulting status. It is idempotent.
func (s Sagas) Report(ctx context.Context, x string, status protocol.GlobalStatus) (protocol.GlobalStatus, error) {
	answer, err := s.transactions.call(ctx, "report", request{
		message: &protocol.GlobalReport{Global: protocol.Global{XID: x}, Status: status}, xid: x,
		head: ext.Rollback{Cause: txlabel.Cause.From(ctx)}.Head(),
	})
	if err != nil {
		return protocol.StatusUnKnown, err
	}
	result, err := expect[*protocol.GlobalReportResult](answer.Message, "report", tm.ErrRefused)
	if err != nil {
		return protocol.StatusUnKnown, err
	}
	return result.Status, nil
}
