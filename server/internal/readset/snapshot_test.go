package readset

import (
	"bytes"
	"encoding/gob"
	"reflect"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

func throughGob[T any](t require.TestingT, value T) (decoded T) {
	var encoded bytes.Buffer
	require.NoError(t, gob.NewEncoder(&encoded).Encode(value))
	require.NoError(t, gob.NewDecoder(&encoded).Decode(&decoded))
	return decoded
}

// handOver returns the memory of a successor that starts at now.
func handOver(t require.TestingT, m *Memory, now int64, maxBytes int) *Memory {
	next := New(now, m.maxBytes)
	next.Restore(throughGob(t, m.Snapshot(maxBytes)), now)
	return next
}

func TestASuccessorCanRepeatAndRevertACheck(t *testing.T) {
	m := New(0, 1<<20)
	m.Remember(tx(1), read(1, 5), 2)
	save := write(1, 5, 6, true)
	require.Nil(t, m.CheckWrites(tx(1), save))

	m = handOver(t, m, 3, 1<<20)
	require.Nil(t, m.CheckWrites(tx(1), save), "the request is repeated")
	require.Equal(t, stale, m.CheckWrites(tx(1), write(1, 5, 7, true)))
	m.Revert(1, save.Branch)
	require.Nil(t, m.CheckWrites(tx(1), write(1, 5, 8, true)))
	require.False(t, m.MayHaveRead(2, "t:1"), "a transaction without reads has lost none")
}

func TestASuccessorDoesNotKnowWhoHasWrittenARow(t *testing.T) {
	m := New(0, 1<<20)
	m.Remember(tx(1), read(1, 5), 2)
	m.NoteWriter(2, "t:1", 3)
	m.Remember(tx(1), read(1, 6), 4)
	require.Equal(t, stale, handOver(t, m, 5, 1<<20).CheckWrites(tx(1), write(1, 6, 7, true)), "it may save the older value")
}

func TestASuccessorKeepsTheQueueOfABusyRow(t *testing.T) {
	m := New(0, 1<<20)
	for number := range int64(minSaves) {
		m.Remember(tx(number+1), read(1, 5), 0)
		require.Nil(t, m.CheckWrites(tx(number+1), write(1, 5, 6, true)))
	}
	require.Equal(t, []uint64{1}, handOver(t, m, 8, 1<<20).QueueFor(tx(9), read(1, 6)))
}

func TestTransactionsThatDoNotFitIntoASnapshotLoseTheirReads(t *testing.T) {
	m := New(0, 1<<20)
	for row := range uint64(100) {
		m.Remember(tx(1), read(row, 5), 0)
	}
	m.Remember(tx(2), read(1, 5), 0)
	for _, maxBytes := range []int{2 * transactionBytes, 4 * transactionBytes} { // without and with the names of its tables
		next := handOver(t, m, 3, maxBytes)
		assert.Equal(t, lost, next.CheckWrites(tx(1), write(1, 5, 6, true)))
		assert.Nil(t, next.CheckWrites(tx(2), write(1, 5, 6, true)))
	}
}

func TestASuccessorValidatesRepeatableReads(t *testing.T) {
	v := NewValidator(1 << 20)
	rows := accountRows(100)
	for transaction := range int64(4) {
		v.Begin(transaction+1, 0)
	}
	v.Read(1, "outdated", rows[:1], nil)
	v.Read(2, "no counter", rows[1:2], map[storage.RowKey]bool{rows[1]: true})
	v.Read(3, "balance", rows[1:2], nil)
	v.Read(4, "too large", rows[2:], nil)
	v.Apply(Change{Row: rows[0]})

	next := NewValidator(1 << 20)
	next.Restore(throughGob(t, v.Snapshot(5*transactionBytes)))
	assert.Equal(t, v.Check(1), next.Check(1))
	assert.Equal(t, ext.Invalid{}, next.Check(3))
	assert.Equal(t, readsLost, next.Check(4))
	next.Apply(Change{Row: rows[1], Debit: true})
	assert.Equal(t, ext.Invalid{}, next.Check(2))
	assert.Contains(t, next.Check(3).Reason, "[balance]")
}

// A field that a snapshot lacks could let a successor accept a stale write.
func TestTheSnapshotHasBeenComparedWithEveryField(t *testing.T) {
	for value, fields := range map[reflect.Type]int{
		reflect.TypeFor[transaction](): 7, reflect.TypeFor[row](): 5, reflect.TypeFor[column](): 8, reflect.TypeFor[lookup](): 2,
		reflect.TypeFor[branchUndo](): 5, reflect.TypeFor[setEdit](): 3, reflect.TypeFor[reader](): 5, reflect.TypeFor[watch](): 3,
	} {
		assert.Equal(t, fields, value.NumField(), "add the new field of %v to snapshot.go, and raise the version of the bequest", value)
	}
}
