package readset

import (
	"github.com/cespare/xxhash/v2"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

const (
	writerSlots      = 1 << 15
	tableWriterSlots = 1 << 10
)

// writerLog records when each row was last written, and by which transaction. It is used to decide whether a value that
// changed between two reads can have been changed by another transaction. Rows are hashed into a fixed number of slots,
// so the log may report a write that did not happen, but never misses one.
type writerLog struct {
	// slots is nil until the first read, so that applications without checked queries pay nothing.
	slots []writerSlot
	// tables is like slots, but for any row of a table.
	tables []writerSlot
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
	previousTable := ""
	m.writers.eachSlot(lockKey, func(table string, s *writerSlot) {
		s.note(writer, now)
		if table != previousTable {
			m.writers.tableSlot(table).note(writer, now)
			previousTable = table
		}
	})
}

func (s *writerSlot) note(writer, now int64) {
	if s.writer != writer {
		s.othersWroteAt = s.writtenAt
	}
	s.writer = writer
	s.writtenAt = now
}

// lastWriteByOthers returns the time of the latest write by any writer other than transaction.
func (s *writerSlot) lastWriteByOthers(transaction int64) int64 {
	if s.writer == transaction {
		return s.othersWroteAt
	}
	return s.writtenAt
}

func (l *writerLog) allocate() {
	if l.slots == nil {
		l.slots = make([]writerSlot, writerSlots)
		l.tables = make([]writerSlot, tableWriterSlots)
	}
}

// othersWrote reports whether any writer other than the caller may have written a row in lockKey at or after the time
// since.
func (l *writerLog) othersWrote(c Caller, lockKey string, since int64) bool {
	wrote := l.lastUnloggedWrite >= since
	l.eachSlot(lockKey, func(table string, s *writerSlot) {
		wrote = wrote || s.lastWriteByOthers(c.Transaction) >= since || c.xaWrote(table, since)
	})
	return wrote
}

// othersWroteTable is like othersWrote for any row of a table, since the caller's transaction began.
func (l *writerLog) othersWroteTable(c Caller, table string) bool {
	latest := max(l.lastUnloggedWrite, l.tableSlot(table).lastWriteByOthers(c.Transaction))
	return latest >= c.Transaction || c.xaWrote(table, c.Transaction)
}

func (c Caller) xaWrote(table string, since int64) bool {
	return c.XAWrote != nil && c.XAWrote(table, since)
}

func (l *writerLog) tableSlot(table string) *writerSlot {
	return &l.tables[xxhash.Sum64String(protocol.UnqualifiedTable(table))%tableWriterSlots]
}

func (l *writerLog) eachSlot(lockKey string, visit func(table string, s *writerSlot)) {
	_ = storage.EachRow(lockKey, func(table, pk string) error { // A malformed key locks no rows, so the error can be ignored.
		visit(table, &l.slots[(xxhash.Sum64String(table)+xxhash.Sum64String(pk))%writerSlots])
		return nil
	})
}
