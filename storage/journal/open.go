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

// Options configures a Journal. The zero value selects the defaults.
type Options struct {
	// SegmentBytes is the size of the files. The default is DefaultSegmentBytes.
	SegmentBytes int64
	// CacheBytes limits the memory for the cache of recent entries. The default is 8 MiB.
	CacheBytes int
	// Logger receives the journal's warnings. By default they are discarded.
	Logger *slog.Logger
}

// DefaultSegmentBytes is the size of a file of the log.
const DefaultSegmentBytes = 64 << 20

const defaultCacheBytes = 8 << 20

// Open reads and verifies the journal on disk, or creates a new journal if the disk is empty. It erases an incomplete
// last append. If the log is corrupt, the error wraps ErrDamaged and gives the location.
func Open(disk Disk, o Options) (*Journal, error) {
	j := &Journal{
		disk:         disk,
		segmentBytes: cmp.Or(o.SegmentBytes, DefaultSegmentBytes),
		cacheBytes:   cmp.Or(o.CacheBytes, defaultCacheBytes),
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if err := j.scanAndRepair(o.Logger); err != nil {
		return nil, errors.Join(fmt.Errorf("read the log: %w", err), j.Close())
	}
	if len(j.segments) == 0 { // This first write is smaller than a disk sector, so it is atomic.
		return j, j.write(j.state, nil, nil)
	}
	return j, nil
}

// scanAndRepair rebuilds the journal from its segments, and repairs the end of the last segment.
func (j *Journal) scanAndRepair(logger *slog.Logger) error {
	end, err := (&scan{journal: j}).readSegments()
	if err != nil {
		return err
	}
	if end.garbageBytes > 0 {
		logger.Warn("the last write to the log is incomplete and was removed, as after a power failure",
			"file", segmentName(j.segments[len(j.segments)-1].number), "offset", end.offset, "bytes", end.garbageBytes, "last entry", j.Last())
	}
	if len(j.segments) == 0 {
		return nil
	}
	return j.repairTail(end)
}

// repairTail writes and syncs the last complete append again, and overwrites the remains of any incomplete append after
// it with zeros.
//
// The previous process may have exited before its last sync, or because that sync failed. After a failed sync, the data
// can still be read from the page cache, but it reaches the disk only if it is written again.
func (j *Journal) repairTail(end segmentTail) error {
	file := j.segments[len(j.segments)-1].file
	appendBytes := end.offset - end.lastAppendAt
	data := make([]byte, appendBytes+end.garbageBytes) // the part after the append stays zero
	if _, err := file.ReadAt(data[:appendBytes], end.lastAppendAt); err != nil {
		return err
	}
	if _, err := file.WriteAt(data, end.lastAppendAt); err != nil {
		return err
	}
	return file.Sync()
}

// listSegments returns the numbers of the segments, in ascending order. If the numbers have a gap, it omits the
// segments before the gap: they were being deleted when the process exited.
func listSegments(disk Disk) ([]uint64, error) {
	names, err := disk.Names()
	if err != nil {
		return nil, err
	}
	var numbers []uint64
	for _, name := range names {
		digits, hasSuffix := strings.CutSuffix(name, segmentSuffix)
		number, err := strconv.ParseUint(digits, 16, 64)
		if !hasSuffix || err != nil || segmentName(number) != name {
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
