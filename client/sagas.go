package client

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// Sagas implements saga.Coordinator. It has the requests of a resource manager, and the three requests that a saga
// needs for its global transaction: Begin, Report and Status.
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

// Begin starts the global transaction of a saga, and returns its XID. It is safe to retry, because an unused
// transaction times out.
//
// The timeout may be up to ten years. Seata's coordinator supports at most 24.8 days. A timeout
// that is too long is reduced to the coordinator's maximum, and the Client logs a warning the first time that happens.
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
	result, err := responseAs[*protocol.GlobalReportResult](answer.Message, "report", tm.ErrRefused)
	if err != nil {
		return protocol.StatusUnKnown, err
	}
	return result.Status, nil
}

// Status returns the status of a saga's transaction, which is Finished if the coordinator does not know it.
func (s Sagas) Status(ctx context.Context, x string) (protocol.GlobalStatus, error) {
	return s.transactions.Status(ctx, x)
}

// shortenedTimeouts logs a warning when the coordinator uses a shorter timeout than requested. It logs once for each of
// two reasons: the coordinator does not support long timeouts, or the timeout exceeds ext.MaxTimeout.
type shortenedTimeouts struct{ byCoordinator, byLimit sync.Once }

// warn is called after a begin whose timeout does not fit Seata's 32-bit field. It logs if the coordinator has not
// confirmed the long timeout, or if the timeout exceeds ext.MaxTimeout.
func (s *shortenedTimeouts) warn(log *slog.Logger, name string, requested time.Duration, confirmed ext.Millis) {
	const consequence = "If a saga is still open then, the coordinator shows it as timed out and keeps asking for its rollback, " +
		"which the engine refuses until the saga's own deadline. "
	switch {
	case !confirmed.Valid:
		s.byCoordinator.Do(func() {
			log.Warn("the coordinator holds time-outs of at most 24.8 days, and uses that for a saga with a longer one. "+consequence+
				"Use Qiao's coordinator, or shorten the saga's time-out",
				"name", name, "timeout", requested, "coordinator_timeout", ext.MaxSeataTimeout)
		})
	case requested > ext.MaxTimeout:
		s.byLimit.Do(func() {
			log.Warn("the coordinator holds time-outs of at most ten years, and uses that for a saga with a longer one. "+consequence+
				"Shorten the saga's time-out to ten years",
				"name", name, "timeout", requested, "coordinator_timeout", ext.MaxTimeout)
		})
	}
}
