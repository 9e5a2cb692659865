package coordinator

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

func TestBinaryKeys(t *testing.T) {
	type writer struct {
		from Caller
		key  string
	}
	var batch []string
	for i := range 600 {
		batch = append(batch, fmt.Sprintf("[1, %s%d, %d]", strings.Repeat("-101, ", 13), i/100, i%100))
	}
	// Lock keys from Qiao's clients are stored unchanged. Earlier releases stored all lock keys that way.
	earlier := ours
	cases := []struct {
		key      string
		other    writer
		conflict bool
	}{
		{"t:[1, -101, 3]", writer{java, "t:[1, -101, 4]"}, false},
		{"t:[1, 2, 3, 4]", writer{java, "t:[1, 3, 2, 4]"}, false},
		{"t:" + strings.Join(batch, ","), writer{java, "t:[1, -101, 4]"}, false},
		{"t:[1, -101, 3]", writer{java, "u:1;t:[0, 0, 0],[1, -101, 3]"}, true},
		{"t:[1, -101, 3]", writer{ours, "t:0x019b03"}, true},
		{"t:[1, -101, 3]", writer{ours, "t:0x019b04"}, false},
		{"u:1;t:[1, -101, 3]", writer{earlier, "t:[1, -101, 3]"}, true},
		{"t:[1, 2];u:7", writer{java, "t:[1, 3];u:7"}, true},
		{"t:7_[1, 2]_[-128, 127]_a", writer{ours, "t:7_0x0102_0x807f_a"}, true},
		{"t:7_[1, 2]", writer{java, "t:8_[1, 2]"}, false},
		{"t:[5]", writer{ours, "t:0x05"}, true},
		{"t:[]", writer{ours, "t:0x"}, true},
		// These are text keys. The SDK locks the longest piece of a text key.
		{"t:[5]", writer{ours, "t:[5]"}, true},
		{"t:[5]_[1, 2]", writer{ours, "t:[5]_0x0102"}, true},
		{"t:[1, 22]", writer{ours, "t: 22]"}, true},
		{"t:[a,b]", writer{java, "t:b]"}, true},
		{"t:[1, 200]", writer{ours, "t:0x01c8"}, false},
		{"t:[1, 2]x", writer{ours, "t:0x0102x"}, false},
		{"t:[B@1b6d3586,[B@4554617c", writer{java, "t:[B@4554617c"}, true},
	}
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		b.rms.answerWith((*receivedRequest).done)
		b.store.shares = !b.c.sharesStore()
		for _, c := range cases {
			if !c.conflict && !b.store.shares {
				continue // without shared locks, rows conflict by their pieces
			}
			for _, pair := range [][2]writer{{{java, c.key}, c.other}, {c.other, {java, c.key}}} {
				first, second, x, y := pair[0], pair[1], b.begin(time.Minute), b.begin(time.Minute)
				code, _ := b.tryRegister(first.from, x, "db", first.key, nil)
				require.Zero(t, code, "the locks of earlier cases are released")
				free := b.ask(second.from, &protocol.GlobalLockQuery{XID: y, ResourceID: "db", LockKey: second.key}).granted()
				code, _ = b.tryRegister(second.from, y, "db", second.key, nil)
				assert.Equal(t, [2]bool{c.conflict, c.conflict}, [2]bool{!free, code != 0}, "%.40s after %.40s", second.key, first.key)
				b.ask(java, rollbackOf(y))
				b.ask(java, commitOf(x))
			}
		}
	})
}

func TestBinaryKeysThatAreTooLongForTheStore(t *testing.T) {
	withSharedStore(t, Config{}, func(t *testing.T, b *bench) {
		x := b.begin(time.Minute)
		b.store.onApply(func(batch *storage.Batch) error {
			if len(batch.Add) > 0 && strings.Contains(batch.Add[0].LockKey, "0x010203") {
				return storage.Unfit("longer than the column")
			}
			return nil
		})
		b.register(x, protocol.TypeAT, "db", "line:[1, 2, 3];stock:[4, 5]")
		code, _ := b.tryRegister(java, b.begin(time.Minute), "db", "line:[1, 2, 3]", nil)
		require.Equal(t, protocol.ExceptionLockKeyConflict, code)
		code, _ = b.tryRegister(ours, b.begin(time.Minute), "db", "stock:0x0405", nil)
		require.Equal(t, protocol.ExceptionLockKeyConflict, code, "the name that fits is locked")
	})
}
