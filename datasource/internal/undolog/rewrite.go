package undolog

import (
	"bytes"
	"cmp"
	"context"
	"reflect"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// Rewrite locks the undo records of the global transaction xid that selects chooses, lets change modify their entries, and
// stores the modified records. It passes the newest record first.
//
// Records from Java and records that need several rows stay as they are. Only Go services roll a rewritten record back,
// because Java might not restore its new values exactly.
func (l *Log) Rewrite(ctx context.Context, s dialect.Session, xid string, selects func(undo.Record) bool, change func([]undo.Record)) error {
	listed, _, err := l.All(ctx, s, xid)
	if err != nil {
		return err
	}
	slices.SortFunc(listed, func(a, b *Stored) int { return cmp.Compare(b.BranchID, a.BranchID) })
	var records []undo.Record
	var contents [][]byte
	for _, r := range listed {
		if r.Java || !selects(r.Record) {
			continue
		}
		locked, _, err := l.Read(ctx, s, Key{XID: xid, BranchID: r.BranchID})
		if err != nil {
			return err
		}
		if locked == nil {
			continue
		}
		if content, ok := l.encodeAgain(locked.Record); ok {
			records = append(records, locked.Record)
			contents = append(contents, content)
		}
	}

	change(records)
	for i, record := range records {
		content, err := l.codec.Encode(record)
		if err != nil || bytes.Equal(content, contents[i]) {
			continue // An unchanged record is safe: at worst, its rollback stops.
		}
		if err := l.replace(ctx, s, record, content); err != nil {
			return err
		}
	}
	return nil
}

// encodeAgain encodes a record that was decoded. ok is false if that would change any of its values.
func (l *Log) encodeAgain(record undo.Record) (content []byte, ok bool) {
	content, err := l.codec.Encode(record)
	if err != nil {
		return nil, false
	}
	decoded, err := l.codec.Decode(content)
	return content, err == nil && reflect.DeepEqual(decoded, record)
}

// replace stores the new content of a record, if it fits into the record's row.
func (l *Log) replace(ctx context.Context, s dialect.Session, record undo.Record, content []byte) error {
	format := record.Context()
	format.GoOnly = true
	format, content, err := l.compress(format, content)
	if limit := l.table.MaxContent(); err != nil || (limit > 0 && len(content) > limit) {
		return err
	}
	where, key := l.table.Where([]Key{{XID: record.XID, BranchID: record.BranchID}})
	values := []any{format.String(), content}
	d := l.dialect.ID()
	args := slices.Concat(values, key)
	if d.Placeholder(1) != d.Placeholder(2) { // Placeholders are numbered, and the key has the first numbers.
		args = slices.Concat(key, values)
	}
	assignments := " SET context = " + d.Placeholder(len(key)+1) + ", rollback_info = " + d.Placeholder(len(key)+2)
	_, err = s.Exec(ctx, "UPDATE "+l.table.Name()+assignments+" WHERE "+where, args...)
	return err
}
