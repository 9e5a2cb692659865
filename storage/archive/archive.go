// Package archive stores opaque blocks of data next to a coordinator's store, in the same database or directory.
// server/history uses the blocks to keep the history of finished transactions. No transaction's outcome depends on the
// archive.
//
// [Store] is the interface, and [Table] implements it in an SQL table. Each [Block] has a Bloom [Filter], so that a
// search can skip most blocks without reading them.
package archive

import (
	"context"
	"math"
)

// Block is a group of encoded records, together with the metadata by which searches select it. Times are milliseconds
// since the Unix epoch.
type Block struct {
	// ID is positive, and orders the blocks.
	ID int64
	// First is the time of the earliest record.
	First int64
	// Class distinguishes blocks with different retention periods.
	Class int
	// Bytes is the approximate size of the block in storage.
	Bytes int64
	// Filter holds the search terms of the block's records.
	Filter Filter
	Data   []byte
}

// Range selects blocks for Store.List. A block matches if its ID is below Before and its First is at most Until. List
// returns up to Limit matches, those with the highest ids.
type Range struct {
	Before, Until int64
	Limit         int
	// Term, if not 0, asks List to include the part of each block's Filter that is needed to look up this term.
	Term Term
}

// Unlimited is the result of Store.Spare if the store does not know how much space is left.
const Unlimited = math.MaxInt64 / 2

// Store stores blocks. Its caller makes only one call at a time, so an implementation needs at most one connection.
type Store interface {
	// Put adds a block. If a block with the same ID exists, Put replaces its Data.
	Put(ctx context.Context, b *Block) error
	// List returns blocks without their Data, the highest id first.
	List(ctx context.Context, r Range) ([]Block, error)
	// Read returns the Data of a block, or nil if there is no such block.
	Read(ctx context.Context, id int64) ([]byte, error)
	// Delete removes blocks that List has returned or that were passed to Put. It ignores blocks that do not exist.
	Delete(ctx context.Context, blocks []Block) error
	// Spare returns the number of bytes by which the archive may grow without taking space that the coordinator's store
	// needs. A negative result means that the archive must shrink.
	Spare(ctx context.Context) (int64, error)
	Close() error
}
