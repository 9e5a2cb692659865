package at

import (
	"context"
	"database/sql/driver"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Explanation describes how a statement would run in a global transaction. Its texts are for people, and may change.
// The fields are:
//
//   - Refusal says why AT would not run the statement, and what to do instead. If it is set, the other fields are
//     empty.
//   - Strategy names AT's plan for the statement, and Notes has further remarks.
//   - Tables lists the tables whose rows the statement changes or locks.
//   - LockKey has the global locks that are known in advance, and Locks describes the other locks.
//   - RoundTrips lists the round trips to the database, for a single row in autocommit mode.
//   - Counters is the declaration that Config.Counters needs so that several global transactions can run the statement
//     on one row at once. CounterCondition says when that declaration is safe.
type Explanation = exec.Explanation

// Explain plans a statement without running it. It needs neither a coordinator nor the undo table, and closes the
// connector if that can be closed.
func Explain(ctx context.Context, inner driver.Connector, cfg Config, query string, args ...any) (e Explanation, err error) {
	defer func() { err = errors.Join(err, wrap.CloseConnector(inner)) }()
	d, err := newDialect(cfg.Dialect, cfg.MySQL)
	if err != nil {
		return e, err
	}
	if err := d.Tables().DeclareCounters(cfg.Counters); err != nil {
		return e, err
	}

	cfg.ResourceID = "explain"
	r := buildResource(inner, d, cfg)
	defer func() { err = errors.Join(err, r.close()) }()
	if err := r.probe(ctx); err != nil {
		return e, err
	}
	c, err := r.connect(ctx)
	if err != nil {
		return e, err
	}
	e, err = c.exec.Explain(ctx, query, args)
	return e, errors.Join(err, c.Close())
}

// CascadeRefusal describes a change that AT refuses because a foreign key would cascade it to another table. Its field
// Table names that table, and its field Err is the error with which AT refuses the change.
type CascadeRefusal = plan.CascadeRefusal

// CascadeRefusals lists the tables that make AT refuse a change of table, because foreign keys would cascade the change
// to them. The change is an UPDATE of the columns in updated, or a DELETE if updated is nil. lookup must return the
// table on which a given foreign key is declared.
func CascadeRefusals(table *schema.Table, updated []string, lookup func(schema.Reference) (*schema.Table, error)) []CascadeRefusal {
	return plan.CascadeRefusals(table, updated, lookup)
}
