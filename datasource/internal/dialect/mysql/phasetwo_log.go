package mysql

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// undoTable implements dialect.UndoTable: it builds the statements for the table undo_log.
type undoTable struct {
	maxContent int
	// idColumn is the quoted AUTO_INCREMENT column that Seata's older tables have, or "".
	idColumn string
}

// OpenUndoTable inspects undo_log. It reads the server's packet limit, which bounds
// the part of an undo record that fits into one row, and looks for an AUTO_INCREMENT
// column.
func (d *Dialect) OpenUndoTable(ctx context.Context, s dialect.Session) (dialect.UndoTable, error) {
	if err := d.readMaxPacket(ctx, s); err != nil {
		return nil, fmt.Errorf("ask for the largest packet: %w", err)
	}
	id, err := dialect.QueryText(ctx, s, "SELECT column_name FROM information_schema.columns "+
		"WHERE table_schema = DATABASE() AND table_name = 'undo_log' "+
		"AND extra LIKE '%auto_increment%' AND data_type = 'bigint' AND column_type NOT LIKE '%unsigned%'")
	if id != "" {
		id = d.Quote(id)
	}
	return undoTable{d.maxPayload(), id}, err
}

// readMaxPacket sets d.maxPacket to the server's max_allowed_packet.
func (d *Dialect) readMaxPacket(ctx context.Context, s dialect.Session) error {
	packet, err := dialect.QueryText(ctx, s, "SELECT @@max_allowed_packet")
	if err != nil {
		return err
	}
	d.maxPacket, err = strconv.Atoi(packet)
	return err
}

// maxPayload returns how many bytes of arguments certainly fit into a packet. It is less than half of the packet,
// because a driver that interpolates arguments doubles each byte that it escapes.
func (d *Dialect) maxPayload() int {
	const driverPacket = 64 << 20 // the driver's default limit, even if the server accepts more
	return min(d.maxPacket, driverPacket) * 2 / 5
}

func (undoTable) Name() string      { return "undo_log" }
func (t undoTable) MaxContent() int { return t.maxContent }

// Insert returns the INSERT for an undo record. It runs on the application's
// connection, so it must not generate a key: that would change LAST_INSERT_ID(),
// which the application may still ask for.
func (t undoTable) Insert(_ context.Context, _ dialect.Session, values []any) (dialect.Statement, error) {
	const placeholders = "?, ?, ?, ?, ?, NOW(6), NOW(6))"
	if t.idColumn == "" {
		return dialect.Statement{SQL: "INSERT INTO undo_log (" + dialect.UndoColumns + ") VALUES (" + placeholders, Args: values}, nil
	}
	return dialect.Statement{
		// Pass a random negative ID. It cannot collide with generated IDs, and does not advance AUTO_INCREMENT.
		SQL:  "INSERT INTO undo_log (" + t.idColumn + ", " + dialect.UndoColumns + ") VALUES (?, " + placeholders,
		Args: append([]any{-1 - rand.Int64N(math.MaxInt64)}, values...),
	}, nil
}

// Where joins the keys with OR, because MariaDB scans and locks the whole table for an IN list with a single tuple.
func (undoTable) Where(keys []dialect.UndoKey) (string, []any) {
	const keyCondition = "(xid = ? AND branch_id = ?)"
	return "(" + keyCondition + strings.Repeat(" OR "+keyCondition, len(keys)-1) + ")", dialect.UndoArgs(keys)
}

func (undoTable) OlderThan() string { return "log_created <= NOW(6) - INTERVAL ? SECOND" }

func (undoTable) Purge(where string, limit int) string {
	return "DELETE FROM undo_log WHERE " + where + " LIMIT " + strconv.Itoa(limit)
}

func (undoTable) MissingPrivileges(ctx context.Context, q meta.Queryer) ([]schema.Hazard, error) {
	return meta.Rights(ctx, q, schema.MySQL, "", "undo_log")
}
