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

const (
	// blockBytes is how many bytes of encoded records fill a block: about 1,200 records.
	blockBytes = 128 << 10
	// blockSpan bounds the milliseconds between a block's first and last record.
	blockSpan = int64(time.Hour / time.Millisecond)
	// blockFormat is the first byte of a block's data. A zstd frame with a checksum follows.
	blockFormat = 1
	// rowOverhead is about what a database adds to a block.
	rowOverhead = 256

	// The id of a block is the time of its last record, followed by serialBits. Ids below firstBlockID are those of
	// checkpoints.
	serialBits   = 21
	firstBlockID = 1 << 48
)

func idAt(millis int64) int64       { return min(max(millis, 0), 1<<(63-serialBits)-1) << serialBits }
func lastOf(b *archive.Block) int64 { return b.ID >> serialBits }

// Serial numbers begin at random, to keep the ids of nodes that share a database apart.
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

// chunk is encoded records of one class, before they become a block.
type chunk struct {
	class       int
	raw         []byte
	count       int64
	first, last int64
}

// accepts reports whether records of these times may be added.
func (c *chunk) accepts(first, last int64) bool {
	return c.count == 0 || len(c.raw) < blockBytes && max(c.last, last)-min(c.first, first) < blockSpan
}

// added accounts for records that were appended to raw.
func (c *chunk) added(count, first, last int64) {
	if c.count == 0 {
		c.first = first
	}
	c.count, c.first, c.last = c.count+count, min(c.first, first), max(c.last, last)
}

// block compresses the records and indexes the texts that are searched for by equality.
func (c *chunk) block() archive.Block {
	terms := make([]archive.Term, 0, 2*c.count+16)
	var recent [256]archive.Term
	addTerm := func(t archive.Term) {
		if recent[byte(t)] != t {
			recent[byte(t)], terms = t, append(terms, t)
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
	b := archive.Block{
		ID: idAt(c.last) | (firstSerial+serials.Add(1))&(1<<serialBits-1), First: c.first, Class: c.class,
		Filter: archive.NewFilter(terms), Data: encoder().EncodeAll(c.raw, []byte{blockFormat}),
	}
	b.Bytes = int64(len(b.Filter) + len(b.Data) + rowOverhead)
	return b
}

// unpack calls f with the records in a block's data, and reports whether that was intact.
func unpack(data []byte, f func(*record)) bool {
	if len(data) < 2 || data[0] != blockFormat {
		return false
	}
	raw, err := decoder().DecodeAll(data[1:], nil)
	return err == nil && eachRecord(raw, f)
}
