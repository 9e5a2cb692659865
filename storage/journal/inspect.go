package journal

import (
	"errors"
	"fmt"
	"os"

	"go.etcd.io/raft/v3/raftpb"
)

// Looked is a journal that was only looked at.
type Looked struct {
	// Journal has all entries, or after damage those before it. It is for reading.
	*Journal
	// Torn counts the bytes of an append that a crash has interrupted.
	Torn int64
}

// readOnly is a directory whose files are only read.
type readOnly struct{ Directory }

func (d readOnly) Open(name string) (File, error) { return d.open(name, os.O_RDONLY) }

// Look reads the journal in a directory, and changes nothing. After damage it returns what comes before that, too.
func Look(dir string) (*Looked, error) {
	l := &Looked{Journal: &Journal{disk: readOnly{Directory(dir)}}}
	end, err := (&scan{journal: l.Journal}).all()
	if err != nil {
		return l, fmt.Errorf("read the log: %w", err)
	}
	l.Torn = end.garbage
	return l, nil
}

// Bytes is the size of the files.
func (l *Looked) Bytes() (size int64) {
	for _, s := range l.segments {
		size += s.file.Size()
	}
	return size
}

// Beyond returns the last whole entry behind the damage, if there is one. It is of no use without those before it, and
// reports how much is lost.
func (l *Looked) Beyond() (last raftpb.Entry) {
	numbers, _ := listSegments(l.disk) // as before
	var c content
	for i := len(numbers) - 1; i >= 0 && last.Index == 0; i-- {
		file, err := l.disk.Open(segmentName(numbers[i]))
		if err == nil {
			err = errors.Join(c.load(file), file.Close())
		}
		if err != nil {
			continue // it may be what is damaged
		}
		for at := int64(0); at < c.used; {
			r, err := c.record(at)
			if err != nil {
				at += alignment
				continue
			}
			at += int64(r.size)
			if e, _, err := parseEntry(r.payload); err == nil && r.kind == kindEntry && e.Index > l.Last() {
				last = e
			}
		}
	}
	return last
}
