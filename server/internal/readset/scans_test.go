package readset

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/protocol/ext"
)

func TestASaveAfterAScanIsRefusedIfAnotherTransactionHasChangedItsCell(t *testing.T) {
	const reader, other, scannedAt = 1, 2, 10
	changing := func(column string) string {
		return `{"qiao-columns":"t:` + column + `,;"}`
	}
	for name, c := range map[string]struct {
		writer, at    int64
		lockKey, data string
		want          *ext.StaleWrite
	}{
		"the cell":        {other, scannedAt + 1, "t:1", changing("n"), stale},
		"unknown columns": {other, scannedAt + 1, "t:1", "", stale},
		"another column":  {other, scannedAt + 1, "t:1", changing("note"), nil},
		"another row":     {other, scannedAt + 1, "t:2", changing("n"), nil},
		"before the scan": {other, scannedAt - 1, "t:1", changing("n"), nil},
		"its own change":  {reader, scannedAt + 1, "t:1", changing("n"), nil},
	} {
		m := New(0, 1<<20)
		m.BeginScan(scannedAt - 2)
		m.NoteCommit(c.writer, c.lockKey, c.data, c.at)
		scan := ext.CheckRead{Query: "load", Tables: []ext.TableRead{{Table: "t", Columns: []string{"n"}, ScannedAt: scannedAt}}}
		m.Remember(tx(reader), scan, scannedAt+2)
		assert.Nil(t, m.CheckWrites(tx(reader), write(1, 5, 6, false /* overwrites */)), name)
		assert.Equal(t, c.want, m.CheckWrites(tx(reader), write(1, 6, 7, true /* overwrites */)), name)
	}
}
