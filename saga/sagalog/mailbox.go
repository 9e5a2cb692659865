package sagalog

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
)

// A signal is a message that the application sends to a saga, such as "payment
// received". It can be sent to a business key, such as an order number, before the
// saga with that key has started. The signal then waits in a mailbox: it is stored
// as a row of seata_state_inst whose instance id is the mailbox's id. No instance
// (saga) with that id exists. The row has the status Running until the signal is
// passed on to its saga.
//
// The row's ServiceName holds the tenant. Its ServiceMethod and Input are the same as for any other signal. Its
// BusinessKey is only for display, and may be truncated.

// In every collation, all mailbox ids sort between mailboxPrefix and afterMailbox. So the range condition isMailbox can
// use the index on machine_inst_id.
const (
	mailboxPrefix = "mailbox"
	afterMailbox  = "mailboy"
	isMailbox     = "machine_inst_id > '" + mailboxPrefix + "' AND machine_inst_id < '" + afterMailbox + "'"
)

// Mailbox returns the id under which the signals for a business key wait until its saga has started.
func Mailbox(tenant, businessKey string) string {
	sum := sha256.Sum256([]byte(tenant + "\x00" + businessKey))
	return mailboxPrefix + hex.EncodeToString(sum[:16])
}

// EarlySignals implements Lister.
func (s *SQL) EarlySignals(ctx context.Context, tenant string) (all []Signal, err error) {
	err = s.forEachRow(ctx, "SELECT "+rowColumns+" FROM {p}state_inst WHERE "+isMailbox+" AND status = ? ORDER BY gmt_started, id",
		[]any{string(machine.Running)}, func(r *record) error {
			all = appendEarlySignal(all, r.row(), tenant)
			return nil
		})
	if err != nil {
		return nil, fmt.Errorf("saga log: list the signals whose sagas have not started: %w", err)
	}
	return all, nil
}

// EarlySignals implements Lister.
func (m *Memory) EarlySignals(_ context.Context, tenant string) (all []Signal, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(m.mailboxes)) {
		for _, r := range m.mailboxes[id].Rows {
			all = appendEarlySignal(all, r, tenant)
		}
	}
	slices.SortStableFunc(all, func(a, b Signal) int { return a.Sent.Compare(b.Sent) })
	return all, nil
}

// appendEarlySignal appends the signal in a mailbox row to all, if the signal is still waiting and belongs to the tenant. An
// empty tenant matches all rows.
func appendEarlySignal(all []Signal, r *machine.Row, tenant string) []Signal {
	otherTenant := tenant != "" && r.ServiceName != tenant
	if r.Finished() || otherTenant {
		return all
	}
	return append(all, SignalOf(r, &machine.Instance{BusinessKey: r.BusinessKey}))
}

// purgeMovedSignals deletes the mailbox rows whose signals were passed on to their sagas before the given time. It
// keeps a signal whose saga has never started, so that the signal can still be listed.
func (s *SQL) purgeMovedSignals(ctx context.Context, before time.Time) error {
	isOld := " AND status <> ? AND gmt_end < ?"
	args := []any{string(machine.Running), s.formatTime(before)}
	mailboxes, err := s.queryStrings(ctx, "SELECT DISTINCT machine_inst_id FROM {p}state_inst WHERE "+isMailbox+isOld, args...)
	if err != nil {
		return err
	}
	for chunk := range slices.Chunk(mailboxes, purgeChunkSize) {
		in, keys := ownsql.InList(chunk)
		err := s.inTx(ctx, func(ctx context.Context, c *sql.Conn) error {
			_, err := c.ExecContext(ctx, s.rewriteSQL("DELETE FROM {p}state_inst WHERE machine_inst_id IN "+in+isOld), append(keys, args...)...)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// PurgeEarlySignals deletes the signals that were sent before the given time to a business key whose saga has not started.
// It returns them, even after an error, because they may be payments. Purge never deletes these signals.
func (s *SQL) PurgeEarlySignals(ctx context.Context, before time.Time) (deleted []Signal, err error) {
	const waiting = " AND status = '" + string(machine.Running) + "'"
	var old []*machine.Row
	query := "SELECT " + rowColumns + " FROM {p}state_inst WHERE " + isMailbox + waiting + " AND gmt_started < ?"
	err = s.forEachRow(ctx, query, []any{s.formatTime(before)}, func(r *record) error {
		old = append(old, r.row())
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("saga log: list early signals: %w", err)
	}
	for _, row := range old {
		started, err := s.hasSaga(ctx, row)
		if err != nil {
			return deleted, fmt.Errorf("saga log: find the saga of an early signal: %w", err)
		}
		if started { // The saga empties its mailbox only when it waits or ends.
			continue
		}
		result, err := s.pool.ExecContext(sqlctx.Bookkeeping(ctx),
			s.rewriteSQL("DELETE FROM {p}state_inst WHERE id = ? AND machine_inst_id = ?"+waiting), row.ID, row.InstanceID)
		if err != nil {
			return deleted, fmt.Errorf("saga log: delete an early signal: %w", err)
		}
		if n, _ := result.RowsAffected(); n > 0 {
			deleted = appendEarlySignal(deleted, row, "" /* tenant */)
		}
	}
	return deleted, nil
}

// hasSaga reports whether the saga of a mailbox row has started.
func (s *SQL) hasSaga(ctx context.Context, signal *machine.Row) (found bool, _ error) {
	condition := "business_key = ?"
	key := signal.BusinessKey
	if runes := []rune(key); len(runes) >= history.KeyColumn { // The key may be truncated, and the saga may have its short form.
		condition = "business_key LIKE ? ESCAPE '!'"
		key = strings.NewReplacer("!", "!!", "%", "!%", "_", "!_").Replace(string(runes[:shortKeyPrefix])) + "%"
	}
	query := "SELECT tenant_id, business_key, start_params FROM {p}state_machine_inst WHERE " + condition
	err := s.forEachRow(ctx, query, []any{key}, func(r *record) error {
		i := r.instance()
		found = found || Mailbox(i.Tenant, i.BusinessKey) == signal.InstanceID
		return nil
	})
	return found, err
}
