package readset

import (
	"github.com/cespare/xxhash/v2"

	"github.com/qiao-tx/qiao/storage"
)

const writerSlots = 1 << 15

// writerLog records when each row was last written, and by which transaction. It is used to decide whether a value that
// changed between two reads can have been changed by another transaction. Rows are hashed into a fixed number of slots,
// so the log may report a write that did not happen, but never misses one.
type writerLog struct {
	// slots is nil until the first read, so that applications without preset 2 pay nothing.
	slots []writerSlot
	// lastUnloggedWrite is the time of the latest write of any row before slots was allocated.
	lastUnloggedWrite int64
}

type writerSlot struct {
	writer, writtenAt int64
	// othersWroteAt is the time of the latest write by a transaction other than writer.
	othersWroteAt int64
}

// NoteWriter records that the transaction writer may have changed the rows in lockKey. For a write outside a global
// transaction, writer is 0.
func (m *Memory) NoteWriter(writer int64, lockKey string, now int64) {
	if m.writers.slots == nil {
		m.writers.lastUnloggedWrite = now
		return
	}
	m.writers.eachSlot(lockKey, func(s *writerSlot) {
		if s.writer != writer {
			s.othersWroteAt = s.writtenAt
		}
		s.writer = writer
		s.writtenAt = now
	})
}

func (l *writerLog) allocate() {
	if l.slots == nil {
		l.slots = make([]writerSlot, writerSlots)
	}
}

// othersWrote reports whether any writer other than transaction may have written a row in lockKey at or after the time
// since.
func (l *writerLog) othersWrote(transaction int64, lockKey string, since int64) bool {
	latest := l.lastUnloggedWrite
	l.eachSlot(lockKey, func(s *writerSlot) {
		latest = max(latest, s.othersWroteAt)
		if s.writer != transaction {
			latest = max(latest, s.writtenAt)
		}
	})
	return latest >= since
}

func (l *writerLog) eachSlot(lockKey string, visit func(*writerSlot)) {
	_ = storage.EachRow(lockKey, func(table, pk string) error { // A malformed key locks no rows, so the error can be ignored.
		visit(&l.slots[(xxhash.Sum64String(table)+xxhash.Sum64String(pk))%writerSlots])
		return nil
	})
}
