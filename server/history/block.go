package history

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage/archive"
)

// This file packs records into blocks. A record is the summary of one finished
// transaction, and a block is what the archive (a database table or Redis) stores.
// Each block has one class: committed transactions, failed transactions, or
// fragments that are stored apart from their records. A fragment is a part of a
// transaction's list of events, encoded like a record.
//
// Searches use a block's Bloom filter to skip it without reading its data. A "term"
// in that filter is the hash of a value, such as an XID.

const (
	// blockBytes is the uncompressed size at which a block is full: about 1,200 records. A block is the unit of storage
	// in the archive. It holds compressed records of one class, and a Bloom filter for searches.
	blockBytes = 128 << 10
	// blockSpan is the maximum time between a block's first and last record, in milliseconds.
	blockSpan = int64(time.Hour / time.Millisecond)
	// blockFormat is the first byte of a block's data. A zstd frame with a checksum follows.
	blockFormat = 1
	// rowOverhead estimates the bytes that a database needs for a block, in addition to its content.
	rowOverhead = 256

	// A block's id has the end time of its latest record in the high bits, and a
	// serial number in the low serialBits. So ids are ordered by time. Ids below
	// firstBlockID are reserved for checkpoints, in which the nodes record how
	// complete the history is.
	serialBits   = 21
	firstBlockID = 1 << 48
)

// firstIDAt returns the smallest block id for a time in Unix milliseconds.
func firstIDAt(millis int64) int64 {
	const maxMillis = 1<<(63-serialBits) - 1
	return min(max(millis, 0), maxMillis) << serialBits
}

// latestTime returns the time of the latest record in b, in Unix milliseconds. It is the inverse of firstIDAt.
func latestTime(b *archive.Block) int64 { return b.ID >> serialBits }

// Serial numbers start at a random value, so that nodes that share a database are unlikely to use the same block id.
var (
	firstSerial = rand.Int64()
	serials     atomic.Int64
)

var (
	encoder = sync.OnceValue(func() *zstd.Encoder {
		e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithWindowSize(blockBytes), zstd.WithLowerEncoderMem(true)) // the options are valid
		return e
	})
	decoder = sync.OnceValue(func() *zstd.Decoder {
		d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(8*blockBytes))
		return d
	})
)

// chunk collects encoded records of one class, until they are compressed into a block.
type chunk struct {
	class int
	raw   []byte
	count int64
	// first and last are the times of the earliest and the latest record.
	first, last int64
}

// accepts reports whether records with times from first to last may be added, without exceeding blockSpan or adding to
// a full chunk.
func (c *chunk) accepts(first, last int64) bool {
	if c.count == 0 {
		return true
	}
	span := max(c.last, last) - min(c.first, first)
	return len(c.raw) < blockBytes && span < blockSpan
}

// noteAppended updates the count and the time range, after records have been appended to raw.
func (c *chunk) noteAppended(count, first, last int64) {
	if c.count == 0 {
		c.first = first
	}
	c.count += count
	c.first = min(c.first, first)
	c.last = max(c.last, last)
}

// toBlock compresses the chunk into a block. The block's Bloom filter contains the
// values that searches match exactly: XIDs, business keys, transaction names and
// services. Two special terms say that the block has a long transaction, or a hazard
// (a sign that a transaction may not be atomic).
func (c *chunk) toBlock() archive.Block {
	terms := make([]archive.Term, 0, 2*c.count+16)
	// recent is a small cache, indexed by a term's low byte, that drops most
	// repeated terms.
	var recent [256]archive.Term
	addTerm := func(t archive.Term) {
		if recent[byte(t)] != t {
			recent[byte(t)] = t
			terms = append(terms, t)
		}
	}
	add := func(text string) { addTerm(archive.TermOf(text)) }
	eachRecord(c.raw, func(r *record) {
		add(r.xid)
		if r.isFragment() {
			if _, ok := r.hasHazard(operator.AnyWarning); ok {
				addTerm(hazardTerm)
			}
			return
		}
		if r.isLong() {
			addTerm(longTerm)
		}
		add(r.key())
		add(r.name)
		add(r.application)
		for service := range r.services() {
			add(service)
		}
	})

	serial := (firstSerial + serials.Add(1)) & (1<<serialBits - 1)
	b := archive.Block{
		ID:     firstIDAt(c.last) | serial,
		First:  c.first,
		Class:  c.class,
		Filter: archive.NewFilter(terms),
		Data:   encoder().EncodeAll(c.raw, []byte{blockFormat}),
	}
	b.Bytes = int64(len(b.Filter) + len(b.Data) + rowOverhead)
	return b
}

// unpack decompresses a block's data and calls f with each record. It returns false if the data is damaged.
func unpack(data []byte, f func(*record)) bool {
	if len(data) < 2 || data[0] != blockFormat {
		return false
	}
	raw, err := decoder().DecodeAll(data[1:], nil)
	return err == nil && eachRecord(raw, f)
}
