package format1

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage/memory"
)

const (
	tail = "log/00000000000000000266-0000000000000002.wal"
	full = "log/00000000000000000134-0000000000000001.wal"
)

func TestRead(t *testing.T) {
	dir := sample(t).put(t, t.TempDir())
	var done, total int64
	found, err := Read(t.Context(), dir, func(d, all int64) {
		require.GreaterOrEqual(t, d, done)
		done, total = d, all
	})
	require.NoError(t, err)
	require.True(t, found.Complete)
	require.Positive(t, total)
	require.Equal(t, total, done)
	require.EqualValues(t, 300, found.State.Stats().Globals)
	require.Equal(t, "c", found.State.Note("a", "b"))
	require.EqualValues(t, 305, found.Last)
	require.WithinDuration(t, time.Date(2026, 12, 22, 2, 11, 0, 0, time.UTC), found.LastAt, time.Minute)
	state, err := found.State.Load(t.Context(), xid.New("127.0.0.1:8091", 7))
	require.NoError(t, err)
	require.Len(t, state.Branches, 1)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = Read(ctx, dir, nil)
	require.ErrorIs(t, err, context.Canceled)
}

// The snapshot and the entries after it together hold the whole state, and each entry has its index and term.
func TestOpen(t *testing.T) {
	n, err := Open(sample(t).put(t, t.TempDir()), nil)
	require.NoError(t, err)
	require.EqualValues(t, 2, n.Term)
	require.Equal(t, n.NodeID, n.VotedFor)
	require.Equal(t, []Member{{n.NodeID, n.NodeID}}, n.Members)
	require.Equal(t, Place{264, 2}, n.Snapshot)
	require.Equal(t, Place{305, 2}, n.Last)
	require.Equal(t, 41, n.Entries)
	require.True(t, n.Joined)

	state := memory.New()
	content, err := n.State()
	require.NoError(t, err)
	require.NoError(t, state.Restore(content))
	require.NoError(t, content.Close())
	require.EqualValues(t, 260, state.Stats().Globals)
	next := n.Snapshot.Index
	require.NoError(t, n.EntriesAfter(next, func(e *Entry) error {
		next++
		require.Equal(t, Place{next, 2}, Place{e.Index, e.Term})
		require.Equal(t, Command, e.Kind)
		return nil
	}))
	require.Equal(t, n.Last.Index, next)
}

// A cluster's first entry names its members.
func TestParseMembers(t *testing.T) {
	text := "\x81\xa7Servers\x92\x83\xa7Address\xaf127.0.0.1:18101\xa2ID\xa1a\xa8Suffrage\x00\x83\xa7Address\xda\x00\x04b:12\xa2ID\xd9\x01b\xa8Suffrage\x00"
	members, err := parseMembers(&Entry{Index: 1, Kind: configuration, Data: []byte(text)})
	require.NoError(t, err)
	require.Equal(t, []Member{{"a", "127.0.0.1:18101"}, {"b", "b:12"}}, members)
	for i := range text {
		_, err := parseMembers(&Entry{Index: 1, Data: []byte(text[:i])})
		require.ErrorIs(t, err, ErrDamaged)
	}
}

func TestVotes(t *testing.T) {
	vote := func(term uint64, node string) files {
		return sample(t).withMeta(t, func(m *metadata) {
			m.Stable["LastVoteTerm"] = binary.LittleEndian.AppendUint64(nil, term)
			m.Stable["LastVoteCand"] = []byte(node)
		})
	}
	for want, f := range map[string]files{"": vote(1, "x"), Unknown: vote(2, "x")} {
		n, err := Open(f.put(t, t.TempDir()), nil)
		require.NoError(t, err)
		require.Equal(t, want, n.VotedFor)
	}
}

// Open detects each flipped bit, unless the bit has no effect or is in the last append. A damaged last append is
// ignored like a torn write.
func TestFlippedBits(t *testing.T) {
	whole := sample(t)
	dir := filepath.Join(t.TempDir(), "data")
	random := rand.New(rand.NewPCG(4, 3))
	damaged := 0
	for _, name := range []string{tail, full, "log/meta", identityFile, whole.named("snapshots/2-264-*/state.bin")[0]} {
		for range 30 {
			whole.with(name, func(b []byte) []byte {
				b[random.IntN(len(b))] ^= 1 << random.IntN(8)
				return b
			}).put(t, dir)
			n, err := Open(dir, nil)
			if err != nil {
				require.ErrorIs(t, err, ErrDamaged, name)
				damaged++
				continue
			}
			if name != tail || n.Last.Index != 304 {
				require.EqualValues(t, 305, n.Last.Index, name)
			}
		}
	}
	require.Greater(t, damaged, 100)
}

func TestInterruptedWrites(t *testing.T) {
	whole := sample(t)
	end := 0
	for i, b := range whole[tail] {
		if b != 0 {
			end = i + 1
		}
	}
	installed := func(m *metadata) { m.Stable["qiao-installed"] = binary.LittleEndian.AppendUint64(nil, 264) }
	for name, c := range map[string]struct {
		files files
		last  uint64
		torn  bool
	}{
		"the last append was torn":                   {whole.with(tail, func(b []byte) []byte { clear(b[end-9:]); return b }), 304, true},
		"the file ends within the last append":       {whole.with(tail, func(b []byte) []byte { return b[:end-9] }), 304, true},
		"the newest segment was not made":            {whole.without(tail), 265, false},
		"a leader's snapshot has replaced the log":   {whole.withMeta(t, installed), 264, false},
		"a snapshot has begun":                       {whole.with("snapshots/2-999-1795519798385.tmp/state.bin", func([]byte) []byte { return nil }), 305, false},
		"the metadata does not know the new segment": {beforeRotation(t, whole), 265, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := c.files.put(t, t.TempDir())
			found, err := Read(t.Context(), dir, nil)
			require.NoError(t, err)
			require.Equal(t, c.last, found.Last)
			require.Equal(t, c.torn, found.Torn > 0)
			n, err := Open(dir, nil)
			require.NoError(t, err)
			require.Equal(t, c.last, n.Last.Index)
		})
	}
}

// beforeRotation returns the files as they are after an append has filled a segment, but before the metadata lists the
// next segment.
func beforeRotation(t *testing.T, whole files) files {
	return whole.without(tail).withMeta(t, func(m *metadata) {
		m.Log.Segments = m.Log.Segments[:1]
		m.Log.NextSegmentID--
		last := &m.Log.Segments[0]
		last.SealTime = time.Time{}
		last.IndexStart = 0
		last.MaxIndex = 0
	})
}

func TestDamageIsNamed(t *testing.T) {
	whole := sample(t)
	snapshot := whole.named("snapshots/2-264-*/*")
	for name, c := range map[string]struct {
		files files
		want  string
	}{
		"a hole in the tail":       {whole.with(tail, func(b []byte) []byte { clear(b[300:900]); return b }), "offset"},
		"a full segment is gone":   {whole.without(full), "log entries 137 to 265 are missing"},
		"a full segment is short":  {whole.with(full, func(b []byte) []byte { return b[:5000] }), full[4:]},
		"another segment":          {whole.with(full, func([]byte) []byte { return whole[tail] }), "header is that of another"},
		"a foreign segment":        {whole.with("log/7.wal", func([]byte) []byte { return nil }), "no name of a segment"},
		"no metadata":              {whole.without("log/meta"), "not in the log's metadata"},
		"an older term":            {whole.withMeta(t, func(m *metadata) { m.Stable["CurrentTerm"][0] = 1 }), "knows none after 1"},
		"a snapshot without meta":  {whole.without(snapshot[0]), "meta.json"},
		"a snapshot without state": {whole.without(snapshot[1]), "snapshot 2-264"},
		"no snapshots":             {whole.without(whole.named("snapshots/*/*")...), "log entries 1 to 136 are missing"},
		"no identity":              {whole.without(identityFile), identityFile},
		"two tails":                {whole.withMeta(t, func(m *metadata) { m.Log.Segments[0].SealTime = time.Time{} }), "describes segment"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := c.files.put(t, t.TempDir())
			_, err := Open(dir, nil)
			require.ErrorIs(t, err, ErrDamaged)
			assert.ErrorContains(t, err, c.want)
			if name != "an older term" {
				_, err = Read(t.Context(), dir, nil)
				require.ErrorIs(t, err, ErrDamaged)
			}
		})
	}
}

// Read recovers the entries before the damage, and reports how many entries are lost.
func TestReadOfDamage(t *testing.T) {
	whole := sample(t)
	found, err := Read(t.Context(), whole.with(tail, func(b []byte) []byte {
		b[bytes.Index(b, []byte(xid.New("127.0.0.1:8091", 280)))] ^= 1
		return b
	}).put(t, t.TempDir()), nil)
	require.ErrorIs(t, err, ErrDamaged)
	require.False(t, found.Complete)
	require.EqualValues(t, 283, found.Last)
	require.EqualValues(t, 305, found.LostTo)
	require.EqualValues(t, 279, found.State.Stats().Globals)

	found, err = Read(t.Context(), whole.without(identityFile).put(t, t.TempDir()), nil)
	require.ErrorIs(t, err, ErrDamaged)
	require.True(t, found.Complete)
	require.EqualValues(t, 300, found.State.Stats().Globals)
}

// The reader of a damaged snapshot returns an error at the end of the stream.
func TestStateIsChecked(t *testing.T) {
	whole := sample(t)
	dir := whole.put(t, t.TempDir())
	n, err := Open(dir, nil)
	require.NoError(t, err)
	name := filepath.Join(dir, whole.named("snapshots/2-264-*/state.bin")[0])
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	content[9999] ^= 1
	require.NoError(t, os.WriteFile(name, content, 0o600))
	state, err := n.State()
	require.NoError(t, err)
	_, err = io.Copy(io.Discard, state)
	require.ErrorIs(t, err, ErrDamaged)
	require.NoError(t, state.Close())
}
