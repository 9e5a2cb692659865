package idcipher

import (
	"math/bits"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
)

func TestSequenceReversesEncrypt(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	c := New(Key{1})
	for range 10_000 {
		worker, sequence := random.Int64N(1024), Limit+random.Int64N(8*Limit)
		plain := worker<<storage.SequenceBits | sequence
		id := c.Encrypt(plain)
		require.Equal(t, worker, id>>storage.SequenceBits)
		require.Equal(t, plain, storage.LaterID(id, plain), "a transaction id must not become the store's latest id")
		latest := sequence + random.Int64N(Limit)
		require.Equal(t, sequence, c.Sequence(id, latest))
		require.LessOrEqual(t, New(Key{2}).Sequence(id, latest), latest)
	}
}

func TestIDsOfSeataKeepTheirSequenceNumber(t *testing.T) {
	sequence := storage.SequenceAt(time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC))
	require.Equal(t, sequence, New(Key{}).Sequence(7<<storage.SequenceBits|sequence, sequence+5))
}

// Half of the bits change with the sequence number, the worker and the key.
func TestRelatedInputsGiveUnrelatedIDs(t *testing.T) {
	const samples = 2000
	c := New(Key{1})
	for name, related := range map[string]func(plain int64) int64{
		"the next number": func(plain int64) int64 { return c.Encrypt(plain + 1) },
		"another worker":  func(plain int64) int64 { return c.Encrypt(plain | 1<<storage.SequenceBits) },
		"another key":     New(Key{2}).Encrypt,
	} {
		changed := 0
		for i := range int64(samples) {
			changed += bits.OnesCount64(uint64(c.Encrypt(Limit+i)^related(Limit+i)) & (Limit - 1))
		}
		require.InDelta(t, (highBits+lowBits)/2.0, float64(changed)/samples, 0.4, name)
	}
}

// Open transactions outlive an upgrade, so the permutation is a stored format.
func TestThePermutationIsStable(t *testing.T) {
	require.Equal(t, int64(27172252685079279), New(Key{1}).Encrypt(3<<storage.SequenceBits|Limit+4711))
}
