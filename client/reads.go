package client

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file contains the requests that implement the safeguard CommittedReads. With
// it, a query takes no locks. Instead the coordinator checks that the query has seen
// only committed values, and remembers the read. If the transaction later overwrites
// a value that another transaction has changed since that read, the write is
// refused.
//
// Both requests have the form of Seata's lock query, with Qiao's headers added. The
// response is "lockable" if the check has passed. They fail with
// errors.ErrUnsupported if the coordinator does not track reads.

// TracksReads reports whether the coordinator supports CheckRead.
func (b branches) TracksReads(ctx context.Context) (bool, error) {
	return b.supports(ctx, &b.c.readTracking, "ask whether reads are tracked", ext.OpCheckRead, ext.CanTrackReads)
}

// CheckRead asks the coordinator whether a query has read only committed values (see ext.CheckRead). If a row has a
// change whose transaction is not yet decided, it returns a *rm.LockConflict together with the other results.
func (b branches) CheckRead(ctx context.Context, xid, resourceID, lockKey string, check ext.CheckDecided, read ext.CheckRead) (ext.Decided, ext.ReadChecked, error) {
	parts := splitTables(read.Tables)
	for {
		sent := time.Now()
		read.Tables = parts[0]
		parts = parts[1:]
		decided, checked, err := b.checkReadPart(ctx, xid, resourceID, lockKey, check, read)
		if len(parts) == 0 || !checked.Remembered {
			return decided, checked, err
		}
		// Each part checks all rows, so the first has proved the values of the rest.
		read.Proven = true
		read.MayQueue = false
		read.AgeMicros += time.Since(sent).Microseconds()
		check.Cursor = cmp.Or(check.Cursor, decided.Cursor)
	}
}

// maxFingerprintsPerRead keeps an ext.CheckRead well below the size limit of a frame.
const maxFingerprintsPerRead = 200_000

// splitTables divides the rows of tables among one or more requests.
func splitTables(tables []ext.TableRead) (parts [][]ext.TableRead) {
	total := 0
	for _, table := range tables {
		total += (len(table.Rows) + len(table.Originals)) * (1 + len(table.Columns))
	}
	if total <= maxFingerprintsPerRead {
		return [][]ext.TableRead{tables}
	}
	for _, table := range tables {
		rowsPerPart := 1 + maxFingerprintsPerRead/(1+len(table.Columns))
		for rows := range slices.Chunk(table.Rows, rowsPerPart) {
			parts = append(parts, []ext.TableRead{{Table: table.Table, Columns: table.Columns, Rows: rows}})
		}
		for rows := range slices.Chunk(table.Originals, rowsPerPart) {
			parts = append(parts, []ext.TableRead{{Table: table.Table, Columns: table.Columns, Originals: rows}})
		}
		if len(table.Lookups) > 0 {
			parts = append(parts, []ext.TableRead{{Table: table.Table, Lookups: table.Lookups}})
		}
	}
	return parts
}

func (b branches) checkReadPart(ctx context.Context, xid, resourceID, lockKey string, check ext.CheckDecided, read ext.CheckRead) (ext.Decided, ext.ReadChecked, error) {
	data, _ := json.Marshal(read) // Encoding strings and numbers cannot fail.
	head := check.Head()
	maps.Copy(head, read.Head())
	answer, result, err := b.queryConfirmed(ctx, "check a read", request{
		message: &protocol.GlobalLockQuery{XID: xid, Type: protocol.TypeAT, ResourceID: resourceID, LockKey: lockKey, ApplicationData: string(data)},
		xid:     xid, needs: ext.CanTrackReads, head: head,
	})
	decided := ext.ParseDecided(answer.Head)
	checked := ext.ParseReadChecked(answer.Head)
	if err != nil {
		return decided, checked, err
	}
	if !result.Lockable {
		return decided, checked, lockConflict(answer.Response, result.TxResult)
	}
	return decided, checked, nil
}

// CheckWrites asks the coordinator whether a branch overwrites a value that has changed since its transaction read it
// (see ext.CheckWrites). It returns the refused write, or nil if there is none.
func (b branches) CheckWrites(ctx context.Context, xid, resourceID string, writes ext.CheckWrites) (*ext.StaleWrite, error) {
	data, _ := json.Marshal(writes) // Encoding strings and numbers cannot fail.
	answer, result, err := b.queryConfirmed(ctx, "check writes against reads", request{
		message: &protocol.GlobalLockQuery{XID: xid, Type: protocol.TypeAT, ResourceID: resourceID, ApplicationData: string(data)},
		xid:     xid, needs: ext.CanTrackReads, head: writes.Head(),
	})
	if err != nil {
		return nil, err
	}
	if result.Lockable {
		return nil, nil
	}
	return new(ext.ParseStaleWrite(answer.Head)), nil
}
