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
		m.NoteCommit(c.writer, tx(other).Resources[0], c.lockKey, c.data, c.at)
		scan := ext.CheckRead{Query: "load", Tables: []ext.TableRead{{Table: "t", Columns: []string{"n"}, ScannedAt: scannedAt}}}
		m.Remember(tx(reader), scan, scannedAt+2)
		assert.Nil(t, m.CheckWrites(tx(reader), write(1, 5, 6, false /* overwrites */)), name)
		assert.Equal(t, c.want, m.CheckWrites(tx(reader), write(1, 6, 7, true /* overwrites */)), name)
	}
}

func TestAScanConcernsOnlyItsOwnDatabase(t *testing.T) {
	const reader, other, scannedAt = 1, 2, 10
	in := func(resources ...string) Caller { return Caller{Transaction: reader, Resources: resources} }
	for name, c := range map[string]struct {
		scanned, saved Caller
		changed        string
		want           *ext.StaleWrite
	}{
		"a change in another database": {in("north"), in("north"), "south", nil},
		"a scan of another database":   {in("south"), in("north"), "north", nil},
		"a change under an alias":      {in("north", "alias"), in("north", "alias"), "alias", stale},
		"a scan under an alias":        {in("alias", "north"), in("north", "alias"), "north", stale},
	} {
		m := New(0, 1<<20)
		m.BeginScan(scannedAt - 1)
		m.Remember(c.scanned, ext.CheckRead{Query: "load", Tables: []ext.TableRead{{Table: "t", Columns: []string{"n"}, ScannedAt: scannedAt}}}, 0)
		m.NoteCommit(other, c.changed, "t:1", "", scannedAt+1)
		assert.Equal(t, c.want, m.CheckWrites(c.saved, write(1, 6, 7, true /* overwrites */)), name)
	}
}
