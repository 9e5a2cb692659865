package readset

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/protocol/ext"
)

func TestADigestStandsForItsValue(t *testing.T) {
	const value, oldValue = 11, 13
	const digest, oldDigest = 1<<63 | 0x10004, 1<<63 | 0x20004
	for _, c := range []struct {
		reads                []uint64
		aliases, othersWrote bool
		want                 *ext.StaleWrite
	}{
		{[]uint64{digest}, true, true, nil},
		{[]uint64{digest, value, digest}, true, true, nil},
		{[]uint64{oldDigest}, true, false, stale},
		{[]uint64{oldDigest, digest}, true, true, stale},
		{[]uint64{oldDigest, value}, true, true, stale},
		{[]uint64{oldDigest, value}, true, false, nil},
		{[]uint64{oldValue, digest}, true, true, stale},
		{[]uint64{digest}, false, false, stale},
		{[]uint64{digest}, false, true, stale},
	} {
		m := New(0, 1<<20)
		for _, seen := range c.reads {
			m.Remember(tx(1), read(1, seen), 0)
		}
		if c.othersWrote {
			m.NoteWriter(2, "t:1", 3)
		}
		save := write(1, value, 15, true)
		if c.aliases {
			save.Rows[0].Columns[0].BeforeAlias = digest
		}
		assert.Equal(t, c.want, m.CheckWrites(tx(1), save), "%+v", c)
	}
}
