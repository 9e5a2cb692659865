// Package sourceinfo finds out whether a *sql.DB is a data source of a given coordinator, and in which dialect.
//
// The question travels in the context of a ping, which the connections of AT and XA answer. So it works however the pool
// was opened: by OpenDB, by a native pgx pool, through a registered driver, or behind a tracing wrapper.
package sourceinfo

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/rm"
)

type questionKey struct{}

type question struct {
	coordinator rm.Coordinator
	dialect     schema.Dialect
}

// DialectOf returns the dialect of db, or 0 if db is not a data source of coordinator.
func DialectOf(ctx context.Context, db *sql.DB, coordinator rm.Coordinator) (schema.Dialect, error) {
	q := &question{coordinator: coordinator}
	err := db.PingContext(context.WithValue(ctx, questionKey{}, q))
	return q.dialect, err
}

// Answer describes a data source, if ctx comes from [DialectOf]. coordinator may be a wrapper with a method Unwrap.
func Answer(ctx context.Context, coordinator rm.Coordinator, dialect schema.Dialect) {
	q, asked := ctx.Value(questionKey{}).(*question)
	if !asked {
		return
	}
	for coordinator != q.coordinator {
		wrapper, ok := coordinator.(interface{ Unwrap() rm.Coordinator })
		if !ok {
			return
		}
		coordinator = wrapper.Unwrap()
	}
	q.dialect = dialect
}

type xaKey struct{}

// IsXA reports whether db is a data source in XA mode.
func IsXA(ctx context.Context, db *sql.DB) (bool, error) {
	var isXA bool
	err := db.PingContext(context.WithValue(ctx, xaKey{}, &isXA))
	return isXA, err
}

// AnswerXA says that a data source is in XA mode, if ctx comes from [IsXA].
func AnswerXA(ctx context.Context) {
	if isXA, asked := ctx.Value(xaKey{}).(*bool); asked {
		*isXA = true
	}
}
