package image

import (
	"math"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Fingerprints must be stable across releases. During a rolling upgrade, one release may read a row and another may
// write it.
func TestFingerprintsNeverChange(t *testing.T) {
	key := []Field{{Name: "a", Value: int32(1)}, {Name: "b", Value: "x"}}
	table := &schema.Table{Name: "t", Columns: []schema.Column{{Name: "a"}, {Name: "b"}}}
	assert.Equal(t, []uint64{0x2, 0x7599cf6a858394dd, 0xc8914abd79511bb9, 0x10c70d9f6ec6eca5},
		[]uint64{Fingerprint(nil), Fingerprint(Decimal("1.50")), Fingerprint(DateTime("2020-01-01 00:00:00.10")), KeyFingerprint(table, key)})
}

func TestKeysWithTheSameLockHaveDifferentFingerprints(t *testing.T) {
	table := &schema.Table{Name: "t", Columns: []schema.Column{{Name: "a"}, {Name: "b"}}}
	seen := map[uint64]bool{}
	for _, key := range [][2]string{{"1_2", "3"}, {"1", "2_3"}, {"3", "1_2"}, {"a,long", "x"}, {"b,long", "x"}} {
		seen[KeyFingerprint(table, []Field{{Name: "a", Value: key[0]}, {Name: "b", Value: key[1]}})] = true
	}
	assert.Len(t, seen, 5)
}

func TestFingerprintsHashTheCanonicalText(t *testing.T) {
	for _, v := range []any{"", "a b", []byte{0, 255}, Date("2020-01-10"), int32(-7), int64(math.MinInt64)} {
		_, text, _ := strings.Cut(canonical(v), " ")
		assert.Equal(t, xxhash.Sum64String(text)|1, Fingerprint(v), v)
	}
}
