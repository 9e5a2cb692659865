package journal

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
)

// Options have a zero value that fits.
type Options struct {
	// SegmentBytes is the size of the files. The default is DefaultSegmentBytes.
	SegmentBytes int64
	// CacheBytes bounds the last entries that are kept in memory. The default is 8 MiB.
	CacheBytes int
	// Logger gets what the journal has to say. The default discards it.
	Logger *slog.Logger
}

// DefaultSegmentBytes is the size of a file of the log.
const DefaultSegmentBytes = 64 << 20

const defaultCacheBytes = 8 << 20

// Open reads the journal on a disk, or begins one on an empty disk. An error that wraps
// ErrDamaged says where the damage is.
func Open(disk Disk, o Options) (*Journal, error) {
	j := &Journal{disk: disk, segmentBytes: cmp.Or(o.SegmentBytes, DefaultSegmentBytes), cacheBytes: cmp.Or(o.CacheBytes, defaultCacheBytes)}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	end, err := (&scan{journal: j}).all()
	if err == nil && end.garbage > 0 {
		o.Logger.Warn("the last write to the log is incomplete and was removed, as after a power failure",
			"file", segmentName(j.segments[len(j.segments)-1].number), "offset", end.offset, "bytes", end.garbage, "last entry", j.Last())
	}
	if err == nil && len(j.segments) > 0 {
		err = j.repairTail(end)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read the log: %w", err), j.Close())
	}
	if len(j.segments) == 0 { // what this writes is smaller than a sector of the disk, and therefore there or not
		return j, j.write(j.state, nil, nil)
	}
	return j, nil
}

// repairTail makes the last append durable, and removes what is there of one after it. The process before this one may have ended before its
// last sync, or because that had failed. What the sync has dropped can still be read, and is only written if that is done again.
func (j *Journal) repairTail(end ending) error {
	tail := j.segments[len(j.segments)-1].file
	last := make([]byte, end.offset-end.last+end.garbage)
	_, err := tail.ReadAt(last[:end.offset-end.last], end.last)
	if err == nil {
		_, err = tail.WriteAt(last, end.last)
	}
	if err != nil {
		return err
	}
	return tail.Sync()
}

// listSegments returns the numbers of the newest segments without a gap. Older ones were being
// removed when the process ended.
func listSegments(disk Disk) ([]uint64, error) {
	names, err := disk.Names()
	if err != nil {
		return nil, err
	}
	var numbers []uint64
	for _, name := range names {
		digits, ours := strings.CutSuffix(name, segmentSuffix)
		number, err := strconv.ParseUint(digits, 16, 64)
		if !ours || err != nil || segmentName(number) != name {
			return nil, fmt.Errorf("%q is no file of a log: move it elsewhere", name)
		}
		numbers = append(numbers, number)
	}
	slices.Sort(numbers)
	for i := len(numbers) - 1; i > 0; i-- {
		if numbers[i] != numbers[i-1]+1 {
			return numbers[i:], nil
		}
	}
	return numbers, nil
}
