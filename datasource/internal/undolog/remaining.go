package undolog

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// maxRemaining keeps the rollback of very many branches from reading each record once for each other one.
const maxRemaining = 32

// Remaining reads the records of a global transaction without locking them. complete is false if it has left out some
// that are too many, split into parts, or unreadable.
func (l *Log) Remaining(ctx context.Context, s dialect.Session, xid string) (records []*Stored, complete bool, err error) {
	rows, err := s.Query(ctx, fmt.Sprintf("SELECT context, rollback_info FROM %s WHERE xid = %s AND log_status = %d LIMIT %d",
		l.table.Name(), l.dialect.ID().Placeholder(1), statusNormal, maxRemaining+1), xid)
	if err != nil || len(rows) > maxRemaining {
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
