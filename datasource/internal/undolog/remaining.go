package undolog

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/undo"
)

const (
	// maxRemaining keeps the rollback of very many branches from reading each record once for each other one.
	maxRemaining = 32
	maxOthers    = 1000
)

// Remaining reads the records of a global transaction without locking them. complete is false if it has left out some
// that are too many, split into parts, or unreadable.
func (l *Log) Remaining(ctx context.Context, s dialect.Session, xid string) (records []*Stored, complete bool, err error) {
	return l.readAll(ctx, s, "=", xid, maxRemaining)
}

// Others is Remaining for all other global transactions.
func (l *Log) Others(ctx context.Context, s dialect.Session, xid string) (records []*Stored, complete bool, err error) {
	return l.readAll(ctx, s, "<>", xid, maxOthers)
}

func (l *Log) readAll(ctx context.Context, s dialect.Session, comparison, xid string, limit int) (records []*Stored, complete bool, err error) {
	rows, err := s.Query(ctx, fmt.Sprintf("SELECT context, rollback_info FROM %s WHERE xid %s %s AND log_status = %d LIMIT %d",
		l.table.Name(), comparison, l.dialect.ID().Placeholder(1), statusNormal, limit+1), xid)
	if err != nil || len(rows) > limit {
		return nil, false, err
	}
	for _, row := range rows {
		if format, err := undo.ParseContext(dialect.Text(row[0])); err == nil && format.Readable() == nil {
			if record, err := l.decode(format, []byte(dialect.Text(row[1]))); err == nil {
				records = append(records, record)
			}
		}
	}
	return records, len(records) == len(rows), nil
}
