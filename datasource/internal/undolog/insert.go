package undolog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/protocol/compress"
)

// Codec returns the codec in which records are written.
func (l *Log) Codec() undo.Codec { return l.codec }

// Insert encodes an undo record, and returns the INSERT statement for its row
// without running it. The caller sends that statement together with COMMIT. The
// statement fails with a duplicate key error if the branch has already been rolled
// back.
//
// If the record is too large for one row, Insert writes the additional rows on s itself.
func (l *Log) Insert(ctx context.Context, s dialect.Session, record undo.Record) (last dialect.Statement, err error) {
	content, err := l.codec.Encode(record)
	if err != nil {
		return last, err
	}
	key := Key{XID: record.XID, BranchID: record.BranchID}
	format, content, err := l.compress(record.Context(), content)
	if err != nil {
		return last, err
	}
	if limit := l.table.MaxContent(); limit > 0 && len(content) > limit {
		parts := slices.Collect(slices.Chunk(content, limit))
		format, err = l.insertParts(ctx, s, key, format, parts[1:])
		if err != nil {
			return last, err
		}
		content = parts[0]
	}
	return l.table.Insert(ctx, s, []any{key.BranchID, key.XID, format.String(), content, statusNormal})
}

// compress compresses the content of a long record, and notes that in its format.
func (l *Log) compress(format undo.Context, content []byte) (undo.Context, []byte, error) {
	if l.compressor == compress.None || len(content) <= l.options.Threshold {
		return format, content, nil
	}
	compressed, err := l.compressors.Append(nil, l.compressor, content)
	if err != nil {
		return format, nil, fmt.Errorf("compress the undo record: %w", err)
	}
	if len(compressed) >= len(content) {
		return format, content, nil
	}
	format.Compressor = strings.ToUpper(l.options.Compressor)
	return format, compressed, nil
}

// insertParts writes the remaining parts of a split record into separate rows, and
// returns format with their IDs added. format becomes the column context of the
// record's main row.
//
// A part's ID is stored in the column branch_id, so it must differ from the IDs of
// the transaction's other rows. insertParts starts at a random ID, and tries again
// after a collision. The IDs are ascending, because Seata's Java client reads the
// rows in index order. They are small numbers, because all of them must fit into the
// column context.
func (l *Log) insertParts(ctx context.Context, s dialect.Session, key Key, format undo.Context, parts [][]byte) (undo.Context, error) {
	const attempts = 6
	maxFirstID := int64(1_000_000)
	// A record that Java must not roll back has a marker in its context, which takes
	// up room.
	if format.GoOnly { // Use shorter IDs, so that the same number of parts fits beside the GoOnly marker.
		maxFirstID = 90_000
	}
	for range attempts {
		first := 1 + rand.Int64N(maxFirstID)
		format.Parts = make([]int64, len(parts))
		for i := range parts {
			format.Parts[i] = first + int64(i)
		}
		if len(format.String()) > undo.MaxContext {
			return format, fmt.Errorf("%w: it needs %d rows of %d bytes; raise max_allowed_packet, "+
				"or change fewer rows in one local transaction", undo.ErrUnwritable, len(parts)+1, l.table.MaxContent())
		}
		inserted, err := l.insertPartRows(ctx, s, key, format.Parts, parts)
		if !l.dialect.Classify(err).Is(dialect.Duplicate) {
			return format, err
		}
		if inserted > 0 {
			break // Other IDs can be tried only as long as no part has been inserted.
		}
	}
	return format, errors.New("the ids of its parts are taken by other branches of the transaction; try again")
}

// insertPartRows inserts one row for each part, with the ID at the same index in ids. It stops at the first
// error, and returns the number of rows that it has inserted.
func (l *Log) insertPartRows(ctx context.Context, s dialect.Session, key Key, ids []int64, parts [][]byte) (inserted int, err error) {
	for i, part := range parts {
		if err := l.insertRow(ctx, s, ids[i], key.XID, undo.PartContext(key.BranchID), part, statusNormal); err != nil {
			return i, err
		}
	}
	return len(parts), nil
}

// fenceTimeout is the timeout of Fence, for which the application waits.
const fenceTimeout = 5 * time.Second

// Fence inserts and commits a tombstone: an empty row that occupies the key of a
// branch's undo record. AT calls it when it cannot tell whether the branch's COMMIT
// has succeeded in a database cluster. Success proves that the branch has not
// committed and never will, because its record would violate the unique key on any
// node of the cluster.
func (l *Log) Fence(ctx context.Context, key Key) error {
	ctx, cancel := context.WithTimeout(ctx, fenceTimeout)
	defer cancel()
	return l.pool.InTransaction(ctx, func(s dialect.Session) error { return l.insertTombstone(ctx, s, key) })
}

func (l *Log) insertTombstone(ctx context.Context, s dialect.Session, key Key) error {
	return l.insertRow(ctx, s, key.BranchID, key.XID, undo.Context{}.String(), []byte(undo.EmptyContent), statusTombstone)
}

// insertRow inserts one row into undo_log. values are in the order of dialect.UndoColumns.
func (l *Log) insertRow(ctx context.Context, s dialect.Session, values ...any) error {
	st, err := l.table.Insert(ctx, s, values)
	if err != nil {
		return err
	}
	_, err = s.Exec(ctx, st.SQL, st.Args...)
	return err
}
