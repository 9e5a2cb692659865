package readset

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/storage"
)

func accountRows(count int) (rows []storage.RowKey) {
	for id := range count {
		rows = append(rows, storage.NewRowKey("db", "account", fmt.Sprint(id)))
	}
	return rows
}

func TestAChangeInvalidatesTheOtherReadersOfItsRow(t *testing.T) {
	v := NewValidator(1 << 20)
	rows := accountRows(2)
	for transaction := range int64(4) {
		v.Begin(transaction+1, 0)
	}
	v.Read(1, "the writer's", rows, nil, nil)
	v.Read(2, "balance", rows, nil, nil)
	v.Read(3, "another row", rows[1:], nil, nil)
	v.Read(4, "no counter", rows, map[storage.RowKey]bool{rows[0]: true}, nil)
	v.Apply(Change{Row: rows[0], Debit: true, Writer: 1})
	assert.Empty(t, v.Check(1).Reason+v.Check(3).Reason+v.Check(4).Reason)
	assert.Contains(t, v.Check(2).Reason, "row account:0 of db has changed since this transaction read it with [balance]")

	v.End(2)
	v.Begin(5, 2)
	v.End(5)
	v.Begin(6, 5)
	assert.True(t, v.Contended(6, "balance"), "every later attempt queues")
	assert.False(t, v.Contended(6, "another row"))
}

func TestAFullValidatorRefusesItsLargestTransactions(t *testing.T) {
	const limit = 100_000
	v := NewValidator(limit)
	sizes := []int{1, 1000, 250, 200, 200}
	for i, size := range sizes {
		v.Begin(int64(i+1), 0)
		v.Read(int64(i+1), "query", accountRows(size), nil, nil)
		assert.LessOrEqual(t, v.bytes, limit)
	}
	assert.Zero(t, v.Check(1))
	assert.Equal(t, tooManyReads, v.Check(2))
	assert.Equal(t, readsLost, v.Check(3))
	assert.Zero(t, v.Check(5))

	for i := range sizes {
		v.End(int64(i + 1))
	}
	assert.Zero(t, v.bytes)
	assert.False(t, v.HasRows())
}
