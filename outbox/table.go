package outbox

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// This file has the statements with which the relay, the loop that sends messages,
// reads and changes the table qiao_outbox. The relay first takes a snapshot of the
// waiting messages without their content (entries), and reads the content just
// before it sends a batch.
//
// A message may be sent only when its global transaction has committed. That is so
// if the transaction has no records left in undo_log and the message still exists,
// because a rollback deletes both together. A message that is set aside is one that
// the relay has given up on.

// noRows is the value that maxRowID returns for an empty table.
const noRows = math.MinInt64

// maxRowID returns the highest row ID in the outbox table, or noRows.
func (o *Outbox) maxRowID(ctx context.Context) (int64, error) {
	var id sql.NullInt64
	if err := o.pool.ScanRow(ctx, "SELECT MAX(id) FROM qiao_outbox", nil, &id); err != nil {
		return 0, fmt.Errorf("look for messages: %w", err)
	}
	if !id.Valid {
		return noRows, nil
	}
	return id.Int64, nil
}

// testedOutbox implements callfault.Outbox.
type testedOutbox struct{ *Outbox }

func (o testedOutbox) Unsent(ctx context.Context, address string) (n int, err error) {
	err = o.pool.ScanRow(withoutGlobalTx(ctx), "SELECT COUNT(*) FROM qiao_outbox WHERE set_aside = 0 AND xid LIKE ?", []any{address + ":%"}, &n)
	return n, err
}

// oldestEntries returns the oldest messages, up to limit. It skips a set-aside message without a key, which holds up nothing. It
// uses a single statement so that it sees a consistent state. The result therefore
// never lacks a message that must be sent before one of its messages.
func (o *Outbox) oldestEntries(ctx context.Context, limit int) (entries []entry, err error) {
	// Without the CASE expression, PostgreSQL without statistics expects few rows, and chooses to sort the whole table.
	const query = "SELECT id, ordering_key, topic, xid, LENGTH(body), set_aside <> 0 FROM qiao_outbox " +
		"WHERE CASE WHEN set_aside = 0 OR LENGTH(ordering_key) > 0 THEN 0 END IS NOT NULL ORDER BY id LIMIT ?"
	var e entry
	err = o.pool.ForEachRow(ctx, query, []any{limit}, func(rows *sql.Rows) error {
		err := rows.Scan(&e.id, &e.key, &e.topic, &e.xid, &e.size, &e.aside)
		entries = append(entries, e)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("look for messages: %w", err)
	}
	return entries, nil
}

// countAside counts the set-aside messages without a key whose row IDs are at most last.
func (o *Outbox) countAside(ctx context.Context, last int64) (n int, err error) {
	const query = "SELECT COUNT(*) FROM qiao_outbox WHERE set_aside <> 0 AND LENGTH(ordering_key) = 0 " +
		"AND id BETWEEN 0 AND ?" // a range makes PostgreSQL use the index
	if err := o.pool.ScanRow(ctx, query, []any{last}, &n); err != nil {
		return 0, fmt.Errorf("count the messages that were set aside: %w", err)
	}
	return n, nil
}

// unfinishedXIDs returns the subset of xids whose global transactions have not ended, which it recognizes by their remaining undo
// records.
func (o *Outbox) unfinishedXIDs(ctx context.Context, xids map[string]bool) (map[string]bool, error) {
	unfinished := map[string]bool{}
	for chunk := range slices.Chunk(slices.Sorted(maps.Keys(xids)), maxPerStatement) {
		list, args := ownsql.InList(chunk)
		err := o.pool.ForEachRow(ctx, "SELECT DISTINCT xid FROM undo_log WHERE xid IN "+list, args, func(rows *sql.Rows) error {
			var x string
			err := rows.Scan(&x)
			unfinished[x] = true
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("look for transactions that have not ended: %w", err)
		}
	}
	return unfinished, nil
}

// whereIDs returns a WHERE condition, with its arguments, that selects the rows with these IDs.
func (o *Outbox) whereIDs(ids []int64) (condition string, args []any) {
	list, args := ownsql.InList(ids)
	if o.driver != "pgx" {
		return "id IN " + list, args
	}
	// For an IN list, PostgreSQL plans a sequential scan while the table is small, and keeps that plan after a backlog
	// has built up. For a range it uses the index. The "+ 0" keeps the list from influencing the plan.
	return "id + 0 IN " + list + " AND id BETWEEN ? AND ?", append(args, slices.Min(ids), slices.Max(ids))
}

// readMessages loads the content of the messages in batch. It returns the messages that are still waiting, and their entries.
//
// A message is omitted if it was rolled back, sent or set aside after the snapshot, or if a proxy served the snapshot
// from a lagging replica. A lagging replica may also have lacked undo records, so readMessages checks for undo records
// again, on the primary. The messages that follow an omitted message under its key are omitted too.
//
// If a message cannot be decoded, readMessages returns only that message, with errUnreadable.
func (o *Outbox) readMessages(ctx context.Context, batch []*entry) (messages []Message, found []*entry, err error) {
	type row struct {
		Message
		err error
	}
	heldKeys := map[string]bool{}
	for chunk := range slices.Chunk(batch, maxPerStatement) {
		var ids []int64
		var xids []string
		for _, e := range chunk {
			ids = append(ids, e.id)
			xids = append(xids, e.xid)
		}
		idCondition, args := o.whereIDs(ids)
		xidList, xidArgs := ownsql.InList(xids)
		// NOT EXISTS covers the whole chunk: if any of its transactions has an undo
		// record, no row is returned. FOR UPDATE sends the query to the primary.
		// There is no ORDER BY, because it could make the database scan the primary
		// key and lock other rows.
		query := "SELECT id, " + messageColumns + " FROM qiao_outbox" + o.pool.IndexHint(ownsql.Primary) + " WHERE " + idCondition +
			" AND set_aside = 0 AND NOT EXISTS (SELECT 1 FROM undo_log WHERE xid IN " + xidList + ")" + o.pool.ForUpdate()
		rowsByID := make(map[int64]row, len(chunk))
		err := o.pool.ForEachRow(ctx, query, append(args, xidArgs...), func(rows *sql.Rows) error {
			var id int64
			var r row
			r.err = r.scan(rows.Scan, &id)
			if r.err != nil && !errors.Is(r.err, errUnreadable) {
				return r.err
			}
			rowsByID[id] = r
			return nil
		})
		if err != nil {
			return nil, nil, fmt.Errorf("read messages: %w", err)
		}

		for _, e := range chunk {
			r, ok := rowsByID[e.id]
			if !ok || heldKeys[e.key] {
				heldKeys[e.key] = e.key != ""
				continue
			}
			if r.XID != e.xid || r.Key != e.key { // a new message has reused the row ID; an empty result makes the caller take a new snapshot
				return nil, nil, nil
			}
			if r.err != nil {
				return []Message{r.Message}, []*entry{e}, r.err
			}
			messages = append(messages, r.Message)
			found = append(found, e)
		}
		if len(rowsByID) == 0 { // an undo record may be the cause, and later messages must not overtake these
			break
		}
	}
	return messages, found, nil
}

// rowID identifies a row by its ID and its message ID. The row ID alone is not enough, because after a restart MySQL
// 5.7 reuses the IDs of deleted rows.
type rowID struct {
	id        int64
	messageID string
}

// execOnRows runs an UPDATE or DELETE on the given rows, and returns how many rows it affected. The statement must end
// in WHERE or AND, and execOnRows appends the condition that selects the rows.
func (o *Outbox) execOnRows(ctx context.Context, execer Execer, statement string, rows []rowID) (affected int64, err error) {
	chunkSize := maxPerStatement
	for len(rows) > 0 {
		chunk := rows[:min(chunkSize, len(rows))]
		var ids []int64
		var messageIDs []string
		for _, r := range chunk {
			ids = append(ids, r.id)
			messageIDs = append(messageIDs, r.messageID)
		}
		idCondition, args := o.whereIDs(ids)
		list, messageArgs := ownsql.InList(messageIDs)
		result, err := execer.ExecContext(ctx, o.pool.Rebind(statement+" "+idCondition+" AND message_id IN "+list), append(args, messageArgs...)...)
		if chunkSize > 1 && sqlerr.UnsafeUpdate(err) {
			chunkSize = 1 // with sql_safe_updates, MariaDB accepts DeleteByKey only for a single row
			continue
		}
		if err != nil {
			return affected, err
		}
		n, err := result.RowsAffected()
		if err != nil {
			return affected, err
		}
		affected += n
		rows = rows[len(chunk):]
	}
	return affected, nil
}

// errUnreadable means that a row's headers are not valid. This can happen if a service writes to the table without
// Qiao's SDK.
var errUnreadable = errors.New("the message cannot be read")

// messageColumns lists the columns that make up a Message, in the order in which Message.scan reads them.
const messageColumns = "message_id, xid, topic, ordering_key, headers, body, created"

// scan fills m from a row that ends with messageColumns. Any preceding columns are scanned into before.
func (m *Message) scan(scan func(...any) error, before ...any) error {
	var headers string
	var created int64
	if err := scan(append(before, &m.ID, &m.XID, &m.Topic, &m.Key, &headers, &m.Body, &created)...); err != nil {
		return err
	}
	m.Created = time.UnixMilli(created)
	if headers == "" || headers == "{}" {
		return nil
	}
	if err := json.Unmarshal([]byte(headers), &m.Headers); err != nil {
		return fmt.Errorf("%w: the headers of %q are no JSON object of texts: %w", errUnreadable, m.ID, err)
	}
	return nil
}
