package dbcheck

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Cluster describes the coordinator cluster that all services of a database are expected to use.
type Cluster struct {
	// Addresses are the addresses of the cluster's nodes.
	Addresses []string
	// Knows reports whether a transaction is open in the cluster, or has recently ended there.
	Knows func(ctx context.Context, xid string) (bool, error)
}

const (
	// Undo records exist only while their transactions run, so the table is sampled repeatedly for a short period.
	sampleFor, sampleEvery = time.Second, 20 * time.Millisecond
	// maxXIDsPerAddress limits how many XIDs with the same coordinator address are looked up in the cluster.
	maxXIDsPerAddress = 20
)

// minuteAgo is the SQL for "one minute ago" in each dialect. One minute is well within the default time for which a
// cluster remembers outcomes, so the cluster has not yet forgotten a transaction this recent.
var minuteAgo = map[schema.Dialect]string{
	schema.MySQL:      "NOW() - INTERVAL 1 MINUTE",
	schema.PostgreSQL: "LOCALTIMESTAMP - INTERVAL '1 minute'",
	schema.SQLite:     "datetime('now', '-1 minute')",
}

// OtherClusters looks for signs that a second cluster of coordinators uses the database. That is unsafe, because
// clusters do not share row locks. It samples recent undo records, and reports transactions that are unknown to the
// cluster c.
//
// The address in an XID proves nothing by itself. A cluster's nodes have several addresses and may change them, and two
// clusters may use the same address.
func OtherClusters(ctx context.Context, db *sql.DB, d schema.Dialect, c Cluster) (findings []Finding, err error) {
	xidsByAddress := make(map[string][]string)
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	end := time.Now().Add(sampleFor)
	for {
		// The loop need not watch ctx, because sample fails once ctx has ended.
		if err := sampleXIDs(ctx, db, d, xidsByAddress); err != nil {
			return nil, fmt.Errorf("read undo_log: %w", err)
		}
		if time.Now().After(end) {
			break
		}
		<-tick.C
	}

	for _, address := range slices.Sorted(maps.Keys(xidsByAddress)) {
		for _, x := range xidsByAddress[address] {
			foreign, err := c.isForeign(ctx, db, d, address, x)
			if err != nil {
				return findings, fmt.Errorf("ask for the transaction %s: %w", x, err)
			}
			if foreign {
				findings = append(findings, Finding{
					Found: fmt.Sprintf("another cluster of coordinators, with a node at %s, seems to use this database: "+
						"undo_log has a new record of %s, which this cluster does not know", address, x),
					Remedy: "clusters do not share row locks: connect all services of this database to one cluster",
				})
				break
			}
		}
	}
	return findings, nil
}

// isForeign reports whether transaction x, which had a recent undo record, seems to belong to another cluster. address
// is the coordinator address in the XID x.
//
// If the address belongs to one of this cluster's nodes, this cluster has more
// likely lost the transaction, and its undo records then stay in the table. So such
// a transaction counts as foreign only if its undo records have since been deleted:
// only another cluster can have finished a transaction that this cluster does not
// know.
func (c Cluster) isForeign(ctx context.Context, db *sql.DB, d schema.Dialect, address, x string) (bool, error) {
	if slices.Contains(c.Addresses, address) {
		var remainingRecords int
		err := db.QueryRowContext(ctx, "SELECT COUNT(*) FROM undo_log WHERE log_status = 0 AND xid = "+d.Placeholder(1), x).Scan(&remainingRecords)
		if err != nil {
			return false, err
		}
		if remainingRecords > 0 {
			return false, nil
		}
	}
	known, err := c.Knows(ctx, x)
	return !known, err
}

// sampleXIDs adds the XIDs of the last minute's undo records to xidsByAddress, grouped by coordinator address, newest
// first. It skips rows whose log_status is not 0, because these are markers that outlive their transactions.
func sampleXIDs(ctx context.Context, db *sql.DB, d schema.Dialect, xidsByAddress map[string][]string) error {
	rows, err := db.QueryContext(ctx, "SELECT xid FROM undo_log WHERE log_status = 0 AND log_created > "+minuteAgo[d]+
		" ORDER BY log_created DESC LIMIT 10000")
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var x string
		if err := rows.Scan(&x); err != nil {
			return err
		}
		address, _, err := xid.Parse(x)
		if err == nil && len(xidsByAddress[address]) < maxXIDsPerAddress && !slices.Contains(xidsByAddress[address], x) {
			xidsByAddress[address] = append(xidsByAddress[address], x)
		}
	}
	return rows.Err()
}
