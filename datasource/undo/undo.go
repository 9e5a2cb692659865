// Package undo encodes and decodes undo records, and builds the statements that restore rows. It does no I/O.
//
// An undo record holds the images of the rows that an AT branch has changed, from before and after each statement. AT
// stores it in the table undo_log at the local commit, and reads it again if the global transaction rolls back. The
// format is the JSON of Java Seata's Jackson parser, so that Go and Java services can roll back each other's branches.
//
// Start with [Record] and [Entry]. [Codec] converts a record to and from JSON, and [Inverse] builds the SQL that undoes
// an entry.
package undo

import (
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
)

// EmptyContent is the content of a marker row in undo_log, which has nothing to undo. A rollback that finds no record
// inserts such a row, so that a late phase one cannot commit.
const EmptyContent = "{}"

// MaxSize is the maximum size of a record in bytes, both as stored and after decompression.
const MaxSize = 256 << 20

var (
	// ErrUndecodable means that the bytes are damaged, or are not a valid undo record. Retrying cannot help.
	ErrUndecodable = errors.New("the undo record cannot be decoded")
	// ErrForeign means that the record uses a feature of Java Seata that this package cannot read: a different
	// serializer or compressor, or an unknown class of value. The Java resource manager that wrote the record can undo
	// it.
	ErrForeign = errors.New("the undo record is in a form that only Java reads")
	// ErrUnwritable means that an image holds a value that the record cannot express.
	ErrUnwritable = errors.New("the image cannot be written into an undo record")
)

// Record holds all changes of one branch, in the order in which they were made.
type Record struct {
	XID      string
	BranchID int64
	Entries  []Entry
}

func undecodable(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrUndecodable, fmt.Sprintf(format, args...))
}

// InUTC replaces each image.Moment in the record with its UTC value, for use by a
// session in UTC. A Moment is a MySQL TIMESTAMP that was stored both in local time
// and in UTC. InUTC modifies the rows in place, and reports whether it found any
// such values. If it found none, the record's times are meant for sessions that are
// set up like the sessions of the service that wrote it.
func (r Record) InUTC() (found bool) {
	for _, e := range r.Entries {
		for _, row := range append(slices.Clone(e.Before.Rows), e.After.Rows...) {
			for i, f := range row {
				if m, ok := f.Value.(image.Moment); ok {
					row[i].Value = m.UTC
					found = true
				}
			}
		}
	}
	return found
}
