package memory

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// Snapshot is a view of the store at one moment, which can be written out while batches continue to be applied. The
// Raft log uses snapshots to discard old entries and to bring other nodes up to date.
//
// It works by copy-on-write. The transactions are written shard by shard. Until a
// shard has been written, the first batch (atomic change) that changes one of its
// transactions saves the previous state in the snapshot.
//
// A snapshot also has the tombstones, which are the outcomes of finished
// transactions, in groups called cohorts that expire together. And it has the notes,
// which are small key-value records such as accounts.
type Snapshot struct {
	store           *Store
	content         *content
	cohorts         []*cohort
	notes           map[noteKey]string
	idempotencyKeys []expiryGroup
	lastID          int64
	clock           int64
	// savedStates holds, for each shard that is not written yet, the original state of the transactions that have
	// changed since the snapshot was taken. A nil state means that the transaction did not exist then.
	savedStates [shardCount]map[int64]*storage.State
	written     [shardCount]bool
	shardBuffer []*storage.State // buffer that is reused for each shard
	yield       func()           // yields the CPU to other goroutines
}

// ErrSnapshotTaken is returned by Store.Snapshot if the previous snapshot has not been released.
var ErrSnapshotTaken = errors.New("a snapshot is under way")

// Snapshot captures the current state of the store. Its cost does not grow with the number of transactions. The caller
// must call Release.
func (s *Store) Snapshot() (*Snapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.snapshot != nil {
		return nil, ErrSnapshotTaken
	}
	n := &Snapshot{
		store:           s,
		content:         s.content,
		cohorts:         s.tombstones.share(),
		notes:           s.notes,
		idempotencyKeys: slices.Clone(s.idempotencyKeys.groups),
		lastID:          s.lastID,
		clock:           s.clock,
		yield:           runtime.Gosched,
	}
	s.snapshot = n
	return n, nil
}

// Latest returns the time of the latest Batch in the snapshot, in Unix milliseconds, or 0 if there is none.
func (n *Snapshot) Latest() int64 { return n.clock }

// saveState saves the state of transaction id before its first change, unless its shard is already written. t is nil if the
// transaction is about to begin. The caller must hold the store's mutex.
func (n *Snapshot) saveState(id int64, t *txn) {
	i := shardOf(id)
	if n.written[i] {
		return
	}
	if _, kept := n.savedStates[i][id]; kept {
		return
	}
	if n.savedStates[i] == nil {
		n.savedStates[i] = make(map[int64]*storage.State)
	}
	if t == nil {
		n.savedStates[i][id] = nil
	} else {
		n.savedStates[i][id] = t.state
	}
}

// takeShard returns the transactions of shard i as they were when the snapshot was taken, sorted by id. It can be called
// only once for each shard. The result is valid until the next call.
func (n *Snapshot) takeShard(i int) []*storage.State {
	states, saved := n.listShard(i)
	for _, state := range saved {
		if state != nil {
			states = append(states, state)
		}
	}
	sortByID(states)
	n.shardBuffer = states
	// A transaction that changed after listShard had read it appears twice, with the same pointer.
	return slices.Compact(states)
}

// listShard returns the transactions of shard i that were still unchanged when it read them, and the saved states of
// the changed transactions. It marks the shard as written, so that saveState saves no more states for it.
func (n *Snapshot) listShard(i int) (states []*storage.State, saved map[int64]*storage.State) {
	states = n.shardBuffer[:0]
	unchanged := func(id int64, t *txn) *storage.State {
		if _, changed := n.savedStates[i][id]; changed {
			return nil
		}
		return t.state
	}
	for part := range readInChunks(&n.store.mu, n.content.live[i], unchanged) {
		for _, state := range part {
			if state != nil {
				states = append(states, state)
			}
		}
		n.yield()
	}
	n.store.mu.Lock()
	defer n.store.mu.Unlock()
	n.written[i] = true
	saved = n.savedStates[i]
	n.savedStates[i] = nil
	return states, saved
}

// Release ends the snapshot, so that the store stops saving states for it. It is idempotent.
func (n *Snapshot) Release() {
	n.store.mu.Lock()
	defer n.store.mu.Unlock()
	if n.content.snapshot == n {
		n.content.snapshot = nil
	}
}

// A snapshot consists of a version byte, the store's clock and last id, the list of transactions, and the list of
// tombstone cohorts. Version 2 adds a list of notes and idempotency keys. Numbers are varints, and each list ends with
// a zero. Equal stores produce identical snapshots.
//
// Version 2 is written only when its extra list is needed.
const (
	snapshotVersion          = 1
	snapshotVersionWithNotes = 2
)

// These constants say how many states and tombstones are encoded before the writer yields the CPU. A goroutine that
// never yields keeps its CPU for 10 ms. A batch passes through several goroutines, so it could suffer that delay
// several times.
const (
	statesPerYield     = 64
	tombstonesPerYield = 2048
)

// Write encodes the snapshot to w. It may be called only once. The format has no checksum, so the caller is responsible
// for detecting corruption.
func (n *Snapshot) Write(w io.Writer) error {
	out := bufio.NewWriterSize(w, 1<<16)
	buf := []byte{snapshotVersion}
	hasNotes := len(n.notes)+len(n.idempotencyKeys) > 0
	if hasNotes {
		buf[0] = snapshotVersionWithNotes
	}
	buf = binary.AppendVarint(buf, n.clock)
	buf = binary.AppendUvarint(buf, uint64(n.lastID))
	if _, err := out.Write(buf); err != nil {
		return err
	}

	for i := range shardCount {
		for j, state := range n.takeShard(i) {
			if j%statesPerYield == 0 {
				n.yield()
			}
			encoded := storage.AppendState(buf[:0], state)
			// The writer keeps any error, and later calls return it.
			out.Write(binary.AppendUvarint(out.AvailableBuffer(), uint64(len(encoded))))
			if _, err := out.Write(encoded); err != nil {
				return err
			}
			buf = encoded
		}
	}
	out.WriteByte(0) // ends the list of transactions

	for _, g := range n.cohorts {
		if err := g.write(out, n.yield); err != nil {
			return err
		}
	}
	out.WriteByte(0) // ends the list of cohorts

	if hasNotes {
		writeIdempotencyKeys(out, n.idempotencyKeys, n.yield)
		writeNotes(out, n.notes)
	}
	return out.Flush()
}

// write encodes the cohort for a snapshot: the number of tombstones, the expiry time, and then each id with its
// outcome.
func (g *cohort) write(out *bufio.Writer, yield func()) error {
	buf := binary.AppendUvarint(out.AvailableBuffer(), uint64(g.count))
	if _, err := out.Write(binary.AppendVarint(buf, g.expiresAt)); err != nil {
		return err
	}
	for i, id := range g.ids {
		if i%tombstonesPerYield == 0 {
			yield()
		}
		if id == 0 {
			continue
		}
		buf := binary.AppendUvarint(out.AvailableBuffer(), uint64(id))
		if _, err := out.Write(append(buf, byte(g.outcomes[i]))); err != nil {
			return err
		}
	}
	return nil
}

// ErrBadSnapshot means that the input is not a valid snapshot.
var ErrBadSnapshot = errors.New("bad snapshot")

// Restore replaces the store's content with a snapshot that Snapshot.Write has written. On failure, the store is
// unchanged and the error wraps ErrBadSnapshot.
func (s *Store) Restore(r io.Reader) error {
	c, err := readContent(r)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.content = c
	return nil
}

// Become replaces the content of s with the content of other. other must not be used afterwards.
func (s *Store) Become(other *Store) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.content = other.content
}

// readContent decodes a snapshot and rebuilds the locks and indexes.
func readContent(r io.Reader) (*content, error) {
	c := newContent()
	in := &snapshotReader{in: bufio.NewReaderSize(r, 1<<16)}
	version := in.byte()
	if in.err == nil && version != snapshotVersion && version != snapshotVersionWithNotes {
		return nil, fmt.Errorf("%w: version %d, want %d or %d: written by another version of the program",
			ErrBadSnapshot, version, snapshotVersion, snapshotVersionWithNotes)
	}
	c.clock = in.varint()
	c.lastID = int64(in.uvarint())

	// Decoding the transactions takes about as long as indexing them, so the two run concurrently.
	states := make(chan []*storage.State, 4)
	restored := make(chan error, 1)
	go func() { restored <- c.restoreAll(states) }()
	in.states(states)
	if err := <-restored; err != nil && in.err == nil {
		return nil, err
	}

	in.readCohorts(&c.tombstones, c.clock)
	if version == snapshotVersionWithNotes {
		c.notes = in.notes(&c.idempotencyKeys)
	}
	if in.err == nil {
		if _, err := in.in.ReadByte(); err != io.EOF {
			return nil, fmt.Errorf("%w: bytes follow its end", ErrBadSnapshot)
		}
	}
	return c, in.err
}

// restoreAll restores the transactions received from states, and returns the first error. After an error it still
// drains the channel, so that the sender does not block.
func (c *content) restoreAll(states <-chan []*storage.State) (err error) {
	for chunk := range states {
		for _, state := range chunk {
			if err != nil {
				break // only drain the channel from now on
			}
			err = c.restore(state)
		}
	}
	return err
}

// restore validates a live transaction from a snapshot, and adds it with its locks and index entries.
func (c *content) restore(state *storage.State) error {
	other, id := c.find(state.XID)
	validID := id != 0 && id == state.Global.ID
	duplicate := other != nil
	if !validID || duplicate || state.Finished() || state.Revision == 0 {
		return fmt.Errorf("%w: %q with id %d at revision %d is no live transaction", ErrBadSnapshot, state.XID, state.Global.ID, state.Revision)
	}
	t := &txn{state: state}
	whole := &storage.Batch{XID: state.XID, Global: &state.Global, Add: state.Branches}
	if err := c.checkLocks(t, whole); err != nil {
		return fmt.Errorf("%w: %w", ErrBadSnapshot, err)
	}
	c.lock(t, whole.Add)
	c.usage.add(t, whole)
	c.live[shardOf(id)][id] = t
	c.idIndex.insert(t, bucketOf(id))
	c.globals++
	c.branches += int64(len(state.Branches))
	c.due.move(t, state.Global.DueAt)
	return nil
}

// snapshotReader decodes a snapshot. It keeps the first error in err, and a failed read returns a zero value.
type snapshotReader struct {
	in    *bufio.Reader
	buf   []byte
	err   error
	texts storage.Texts
}

func (r *snapshotReader) fail(err error) {
	if r.err == nil {
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		r.err = fmt.Errorf("%w: %w", ErrBadSnapshot, err)
	}
}

func (r *snapshotReader) byte() byte {
	b, err := r.in.ReadByte()
	if err != nil {
		r.fail(err)
	}
	return b
}

func (r *snapshotReader) varint() int64 {
	v, err := binary.ReadVarint(r.in)
	if err != nil {
		r.fail(err)
		return 0
	}
	return v
}

func (r *snapshotReader) uvarint() uint64 {
	v, err := binary.ReadUvarint(r.in)
	if err != nil {
		r.fail(err)
		return 0
	}
	return v
}

// fillStepBytes is the number of bytes by which fill grows its buffer in one step.
const fillStepBytes = 1 << 20

// fill reads n bytes into r.buf, and reports whether it succeeded. It grows the buffer only as data arrives, because a
// corrupt length could be arbitrarily large. A fixed limit would not do: a valid transaction may exceed a GiB.
func (r *snapshotReader) fill(n uint64) bool {
	r.buf = r.buf[:0]
	for n > 0 {
		at := len(r.buf)
		piece := int(min(n, fillStepBytes))
		r.buf = slices.Grow(r.buf, piece)[:at+piece]
		if _, err := io.ReadFull(r.in, r.buf[at:]); err != nil {
			r.fail(err)
			return false
		}
		n -= uint64(piece)
	}
	return true
}

// text reads a string that is preceded by its length.
func (r *snapshotReader) text() string {
	if r.err != nil {
		return ""
	}
	if !r.fill(r.uvarint()) {
		return ""
	}
	return string(r.buf)
}

// states decodes the list of transactions, sends them to the channel in chunks, and closes the channel.
func (r *snapshotReader) states(out chan<- []*storage.State) {
	defer close(out)
	var chunk []*storage.State
	for {
		size := r.uvarint()
		if size == 0 || r.err != nil {
			break
		}
		state := r.state(size)
		if r.err != nil {
			return
		}
		chunk = append(chunk, state)
		if len(chunk) == scanChunkSize {
			out <- chunk
			chunk = make([]*storage.State, 0, scanChunkSize)
		}
	}
	out <- chunk
}

// state decodes a transaction whose encoding has n bytes.
func (r *snapshotReader) state(n uint64) *storage.State {
	if !r.fill(n) {
		return nil
	}
	state, err := r.texts.DecodeState(r.buf)
	if err != nil {
		r.fail(err)
	}
	return state
}

// readCohorts decodes the list of cohorts, and adds them to stones.
func (r *snapshotReader) readCohorts(stones *tombstones, clock int64) {
	for {
		count := r.uvarint()
		if count == 0 || r.err != nil {
			return
		}
		g := r.cohort(stones, count)
		g.addedAt = clock
		stones.cohorts = append(stones.cohorts, g)
		stones.count += g.count
	}
}

// cohort decodes a cohort of n tombstones.
func (r *snapshotReader) cohort(stones *tombstones, n uint64) *cohort {
	g := stones.newCohort(r.varint())
	if r.err != nil {
		return g
	}
	for range n {
		id := int64(r.uvarint())
		outcome := protocol.GlobalStatus(r.byte())
		if r.err != nil {
			break
		}
		if id <= 0 || outcome == protocol.StatusUnKnown || g.find(id) != protocol.StatusUnKnown {
			r.fail(fmt.Errorf("a tombstone of transaction %d with outcome %d", id, outcome))
			break
		}
		g.add(id, outcome)
	}
	return g
}
