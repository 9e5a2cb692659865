package memory

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
)

// storedKey is a snapshot with one idempotency key. This format is stored on disks, so it must stay readable.
const storedKey = "\x02\x00\x00\x00\x00\x05claim\x2007000000000000000000000000000000" +
	"\x47000000000005000.07000000000000000000000000000000.0900000000000000.a:1:5\x00"

func TestSnapshotKeepsIdempotencyKeys(t *testing.T) {
	s := New()
	require.NoError(t, s.Restore(bytes.NewBufferString(storedKey)))
	want := storage.Claim{Key: [16]byte{7}, Digest: [8]byte{9}, ExpiresAt: 5000, XID: "a:1:5"}
	require.Equal(t, &want, s.idempotencyKeys.byKey[want.Key])
	require.Empty(t, s.notes)

	snapshot, err := s.Snapshot()
	require.NoError(t, err)
	defer snapshot.Release()
	s.idempotencyKeys.add(storage.Claim{Key: [16]byte{8}, ExpiresAt: 5000})
	s.idempotencyKeys.expire(6000)
	require.Empty(t, s.idempotencyKeys.byKey)
	var written bytes.Buffer
	require.NoError(t, snapshot.Write(&written))
	require.Equal(t, storedKey, written.String())
}

func TestIdempotencyKeysAreBounded(t *testing.T) {
	var c idempotencyKeys
	var entry storage.Claim
	for entry.ExpiresAt = range maxIdempotencyKeys + 1 {
		binary.PutVarint(entry.Key[:], entry.ExpiresAt)
		c.add(entry)
	}
	require.Equal(t, maxIdempotencyKeys+1-1000, len(c.byKey))
	require.NotNil(t, c.byKey[entry.Key])
}

func TestFullStoreLetsIdempotencyKeysExpire(t *testing.T) {
	s := New()
	s.idempotencyKeys.add(storage.Claim{ExpiresAt: 5000})
	r := NewReserve(s, slog.New(slog.DiscardHandler))
	r.limit = func() int64 { return 1 << 20 }
	r.live = func() uint64 { return 1 << 20 }
	b := &storage.Batch{XID: "a:1:1", At: 4000, Global: &storage.Global{ID: 1}}
	require.ErrorIs(t, r.Refuse(b), storage.ErrFull)
	b.At = 6000
	require.NoError(t, r.Refuse(b))
	require.NoError(t, s.Apply(t.Context(), b))
	require.Empty(t, s.idempotencyKeys.byKey)
}
