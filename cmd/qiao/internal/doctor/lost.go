package doctor

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/dbcheck"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/operator"
)

// StatusAt returns a function for dbcheck.Search.Status that looks transactions up
// through the client c. The function returns "" if the transaction is open.
// Otherwise it returns the transaction's final status, or dbcheck.Unknown.
func StatusAt(c *operator.Client) func(ctx context.Context, xid string) (string, error) {
	return func(ctx context.Context, x string) (string, error) {
		if _, _, err := xid.Parse(x); err != nil { // the server would reject a malformed XID
			return dbcheck.Unknown, nil
		}
		t, err := c.Transaction(ctx, x)
		switch {
		case isNotFound(err):
			return dbcheck.Unknown, nil
		case err != nil:
			return "", err
		case t.Phase != operator.Ended:
			return "", nil
		}
		return t.Status, nil
	}
}

// checkLost reports undo records whose transactions are neither open nor known to have committed. The finding is only a
// note, because such records can be harmless: Java services leave undo records of committed transactions behind, and
// the coordinator eventually forgets those transactions.
func (d *doctor) checkLost(ctx context.Context, db *sql.DB, dialect schema.Dialect) {
	lost, err := dbcheck.LostRecords(ctx, db, dialect, dbcheck.Search{Status: StatusAt(d.Client), Progress: d.RecordProgress})
	d.noteLost("undo records", lost, err,
		"transactions that have changed this database, but are neither open nor known to have committed: %d. "+
			"If the coordinator's store has lost writes or was restored, they may be half applied",
		"`qiao tx sql --dsn '…'` shows their changes as the SQL that undoes them. Check first that they have not committed, "+
			"as \"Lost transactions\" in docs/operating.md describes")
}

// checkLostTries reports the fenced TCC tries whose transactions are not open. The finding is only a note, because they
// may belong to another cluster of coordinators.
func (d *doctor) checkLostTries(ctx context.Context, db *sql.DB) {
	dialect, err := datasource.DialectOf(d.Driver)
	if err != nil || d.nodes == nil { // checkAT reports an unknown driver, and the search needs a server.
		return
	}
	lost, err := dbcheck.LostTries(ctx, db, dialect, dbcheck.Search{Status: StatusAt(d.Client)})
	d.noteLost("tries", lost, err,
		"transactions that are not open, but have a TCC try that is neither confirmed nor cancelled: %d. Their reservations stay held",
		"do the work of the confirm or the cancel by hand, as \"Lost transactions\" in docs/operating.md describes")
}

// noteLost reports the result of a search for lost transactions. found is a format for their number.
func (d *doctor) noteLost(check string, lost [][]dbcheck.Record, err error, found, remedy string) {
	if err != nil {
		d.addNotes(check, nil, err, "")
		return
	}
	if len(lost) > 0 {
		d.findings = append(d.findings, Finding{
			Check: check, OK: true, Records: slices.Concat(lost...), Found: fmt.Sprintf(found, len(lost)), Remedy: remedy,
		})
	}
}
