package answer

import (
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlctx"
)

// rememberReturned records the values that an upsert has returned from rows that it has left unchanged, and so has not
// locked. An example is MariaDB's INSERT … ON DUPLICATE KEY UPDATE id = id RETURNING n.
func (a *Checker) rememberReturned(ctx context.Context, d *dependency) error {
	s := d.step
	st := d.target.Statement
	source := a.conn.Source
	returnsValues := d.failure == nil && a.conn.Caps.ScanLocks && st.Conflict == sqlparse.Change && !returnsOnlyKey(d.target)
	if !returnsValues || !source.CommittedReads || a.state.Scope().XID == "" || sqlctx.AllowsDirty(ctx) {
		return nil
	}

	t := strategy.TableRows{Selection: &strategy.Selection{Step: s}, Target: d.target}
	for _, c := range image.SharedColumns(t.Table) {
		returns := func(name string) bool { return name == "*" || strings.EqualFold(name, c.Name) }
		if t.Table.IsKey(c.Name) || slices.ContainsFunc(st.Returned, returns) {
			t.Columns = append(t.Columns, c)
		}
	}
	for _, met := range s.Met.Rows {
		if changed, _ := s.Journal.HasChanged(image.RowFingerprint(t.Table, met)); changed {
			continue
		}
		row := make(image.Row, len(t.Columns))
		for i, c := range t.Columns {
			row[i], _ = met.Field(c.Name)
		}
		t.Rows = append(t.Rows, row)
	}

	r := queryRun{request: newCheckRead(s)}
	r.request.Query = summaryOf(s)
	r.request.Proven = true
	r.addTable(t, nil)
	return a.record(ctx, s, &r)
}
