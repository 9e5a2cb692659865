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
func handOver(t require.TestingT, m *Memory, now int64, partBytes int) *Memory {
	return restored(t, m.Snapshots(partBytes), now, m.maxBytes)
}

func restored(t require.TestingT, parts []func() Snapshot, now int64, maxBytes int) *Memory {
	next := New(now, maxBytes)
	for _, part := range parts {
		next.Restore(throughGob(t, part()), now)
	}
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

func TestOnlyTheTransactionsOfMissingPartsLoseTheirReads(t *testing.T) {
	m := New(0, 1<<20)
	m.Remember(tx(1), read(1, 5), 0)
	for row := range uint64(100) {
		m.Remember(tx(3), read(row, 5), 0)
	}
	m.Remember(tx(4), read(1, 5), 0)
	parts := m.Snapshots(4 * transactionBytes)
	require.Len(t, parts, 2)

	whole := restored(t, parts, 6, m.maxBytes)
	assert.Equal(t, stale, whole.CheckWrites(tx(3), write(1, 4, 6, true)))
	assert.Nil(t, whole.CheckWrites(tx(3), write(2, 5, 6, true)))
	assert.False(t, whole.MayHaveRead(2, "t:1"))

	beginning := restored(t, parts[:1], 6, m.maxBytes)
	assert.Equal(t, lost, beginning.CheckWrites(tx(3), write(1, 5, 6, true)))
	assert.Nil(t, beginning.CheckWrites(tx(1), write(1, 5, 6, true)))
	assert.Nil(t, beginning.CheckWrites(tx(4), write(1, 5, 6, true)))
	assert.False(t, beginning.MayHaveRead(5, "t:1"))
}

func TestASuccessorValidatesRepeatableReads(t *testing.T) {
	v := NewValidator(1 << 20)
	rows := accountRows(100)
	for transaction := range int64(4) {
		v.Begin(transaction+1, 0)
	}
	v.Read(1, "outdated", rows[:1], nil, nil)
	v.Read(2, "no counter", rows[1:2], map[storage.RowKey]bool{rows[1]: true}, nil)
	v.Read(3, "balance", rows[1:2], nil, nil)
	v.Read(4, "in a missing part", rows[2:], nil, nil)
	v.Apply(Change{Row: rows[0]})

	next := NewValidator(1 << 20)
	parts := v.Snapshots(transactionBytes)
	require.Len(t, parts, 4)
	for _, part := range parts[:3] {
		next.Restore(throughGob(t, part()))
	}
	assert.Equal(t, v.Check(1), next.Check(1))
	assert.Equal(t, ext.Invalid{}, next.Check(3))
	assert.Equal(t, readsLost, next.Check(4))
	next.Apply(Change{Row: rows[1], Debit: true})
	assert.Equal(t, ext.Invalid{}, next.Check(2))
	assert.Contains(t, next.Check(3).Reason, "[balance]")
}

// A field that a snapshot lacks could let a successor accept a stale write. Without transaction.reloaded and
// watch.columns, it only refuses more.
func TestTheSnapshotHasBeenComparedWithEveryField(t *testing.T) {
	for value, fields := range map[reflect.Type]int{
		reflect.TypeFor[transaction](): 9, reflect.TypeFor[row](): 5, reflect.TypeFor[column](): 8, reflect.TypeFor[lookup](): 2,
		reflect.TypeFor[branchUndo](): 5, reflect.TypeFor[setEdit](): 3, reflect.TypeFor[reader](): 5, reflect.TypeFor[watch](): 4,
	} {
		assert.Equal(t, fields, value.NumField(), "add the new field of %v to snapshot.go, and raise the version of the bequest", value)
	}
}

// A predecessor with a fast clock starts its sequence numbers ahead. If it begins no transaction, the store never learns of them.
func TestAHorizonFromAFastClockSparesNewTransactions(t *testing.T) {
	const now, ahead = 100, 500
	m := New(now, 1<<20)
	m.Restore(New(ahead, 1<<20).Snapshots(1 << 20)[0](), now)
	require.True(t, m.incomplete(now))
	require.False(t, m.incomplete(now+1))
}
