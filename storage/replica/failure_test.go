package replica

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/journal"
)

var errDisk = errors.New("input/output error")

// faults makes one operation on the log's disk fail with err. The first countdown operations of that kind succeed, and
// the next one fails.
type faults struct {
	operation string
	countdown int
	err       error
	half      bool // the failing operation is partly carried out

	mu   sync.Mutex
	seen map[string]int
}

func (f *faults) injectInto(config *Config) {
	f.seen = map[string]int{}
	config.wrapDisk = func(d journal.Disk) journal.Disk { return &faultyDisk{d, f} }
}

func (f *faults) failOnce(operation string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.operation, f.countdown, f.err = operation, f.seen[operation], err
}

func (f *faults) before(operation string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.seen[operation]++
	if operation == f.operation && f.seen[operation] == f.countdown+1 {
		return f.err
	}
	return nil
}

type faultyDisk struct {
	journal.Disk
	*faults
}

func (d *faultyDisk) Create(name string, size int64) (journal.File, error) {
	if err := d.before("create"); err != nil {
		if d.half {
			if file, e := d.Disk.Create(name, size/2); e == nil {
				_ = file.Close()
			}
		}
		return nil, err
	}
	file, err := d.Disk.Create(name, size)
	return &faultyFile{file, d.faults}, err
}

func (d *faultyDisk) Open(name string) (journal.File, error) {
	file, err := d.Disk.Open(name)
	return &faultyFile{file, d.faults}, err
}

type faultyFile struct {
	journal.File
	*faults
}

func (f *faultyFile) WriteAt(b []byte, at int64) (int, error) {
	if err := f.before("write"); err != nil {
		if f.half {
			_, _ = f.File.WriteAt(b[:len(b)/2], at)
		}
		return 0, err
	}
	return f.File.WriteAt(b, at)
}

func (f *faultyFile) ReadAt(b []byte, at int64) (int, error) {
	if err := f.before("read"); err != nil {
		return 0, err
	}
	return f.File.ReadAt(b, at)
}

func (f *faultyFile) Sync() error {
	if err := f.before("sync"); err != nil {
		return err
	}
	return f.File.Sync()
}

func TestFirstStorageErrorIsTheLast(t *testing.T) {
	config := smallConfig(t.TempDir())
	broken := &faults{}
	broken.injectInto(&config)
	s := open(t, config)
	ctx := context.Background()

	var acknowledged sync.Map
	var ids atomic.Int64
	var all sync.WaitGroup
	for range 16 {
		all.Go(func() {
			for {
				id := ids.Add(1)
				err := s.Apply(ctx, begin(id))
				if err != nil {
					if !errors.Is(err, errDisk) {
						t.Errorf("the error does not name its cause: %v", err)
					}
					return
				}
				acknowledged.Store(id, true)
				if id == 300 {
					broken.failOnce("write", errDisk)
				}
			}
		})
	}
	all.Wait()
	<-s.Failed()
	require.ErrorIs(t, s.Err(), errDisk)
	err := s.Apply(ctx, begin(ids.Add(1)))
	require.ErrorIs(t, err, storage.ErrUnavailable)
	require.ErrorIs(t, err, errDisk)
	require.NoError(t, s.Close())

	s = open(t, smallConfig(config.Dir))
	acknowledged.Range(func(id, _ any) bool {
		state, err := s.Load(ctx, xid.New("127.0.0.1:8091", id.(int64)))
		require.NoError(t, err)
		require.True(t, state.Exists(), "transaction %d was acknowledged", id)
		return true
	})
	require.NoError(t, s.Close())
}

func TestNearlyFullDiskRefusesNewWorkOnly(t *testing.T) {
	config := smallConfig(t.TempDir())
	s := open(t, config)
	ctx := context.Background()
	first := begin(1)
	require.NoError(t, s.Apply(ctx, first))
	require.NoError(t, s.Close())

	config.ReserveBytes = math.MaxInt64
	s = open(t, config)
	err := s.Apply(ctx, begin(2))
	require.ErrorIs(t, err, storage.ErrFull)
	assert.ErrorContains(t, err, config.Dir)
	require.ErrorIs(t, s.Apply(ctx, register(1, 1, 3)), storage.ErrFull)
	decided := *first.Global
	decided.Status = protocol.StatusCommitting
	require.NoError(t, s.Apply(ctx, &storage.Batch{XID: first.XID, Revision: 1, Global: &decided}))
	require.NoError(t, s.Apply(ctx, &storage.Batch{XID: first.XID, Revision: 2, Finish: &storage.Tombstone{Outcome: protocol.StatusCommitted}}))
	require.NoError(t, s.Close())
}

func TestOversizedBatch(t *testing.T) {
	s := open(t, smallConfig(t.TempDir()))
	b := begin(1)
	b.Global.Evidence = string(make([]byte, maxBatchBytes))
	require.ErrorIs(t, s.Apply(context.Background(), b), storage.ErrInvalidBatch)
	require.NoError(t, s.Err())
	require.NoError(t, s.Close())
}

// Close waits for the writes in progress. Each write is either acknowledged and stored, or refused with
// storage.ErrClosed.
func TestCloseWaitsForApplies(t *testing.T) {
	config := smallConfig(t.TempDir())
	s := open(t, config)
	ctx := context.Background()
	var ids atomic.Int64
	var acknowledged sync.Map
	var all sync.WaitGroup
	for range 16 {
		all.Go(func() {
			for {
				id := ids.Add(1)
				if err := s.Apply(ctx, begin(id)); err != nil {
					if !errors.Is(err, storage.ErrClosed) {
						t.Errorf("refused with %v", err)
					}
					return
				}
				acknowledged.Store(id, true)
				if id == 200 {
					all.Go(func() { _ = s.Close() })
				}
			}
		})
	}
	all.Wait()
	require.NoError(t, s.Close(), "Close may be called again")

	s = open(t, config)
	n := 0
	acknowledged.Range(func(id, _ any) bool {
		n++
		state, err := s.Load(ctx, xid.New("127.0.0.1:8091", id.(int64)))
		require.NoError(t, err)
		require.True(t, state.Exists())
		return true
	})
	require.EqualValues(t, n, s.Stats().Globals, "a batch was refused as closed and applied")
	require.NoError(t, s.Close())
}

// requireEach checks that the store has transactions 1 to n, and at most extra other transactions.
func requireEach(t *testing.T, s *Store, n, extra int64) {
	for id := range n {
		state, err := s.Load(context.Background(), begin(id+1).XID)
		require.NoError(t, err)
		require.True(t, state.Exists(), "transaction %d", id+1)
	}
	require.GreaterOrEqual(t, n+extra, s.Stats().Globals)
}

// Each kind of disk operation fails once, at each of its first occurrences: while the store opens, appends, or creates
// a segment. The store must stop, and must still have all acknowledged writes when the disk works again.
func TestEveryDiskOperationFails(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	for operation, occurrences := range map[string]int{
		"create": 3, "write": 12, "sync": 12,
	} {
		for n := range occurrences {
			for _, fault := range []*faults{
				{operation: operation, countdown: n, err: syscall.EIO},
				{operation: operation, countdown: n, err: syscall.ENOSPC, half: true},
			} {
				config := smallConfig(inMemoryDir(t))
				config.SegmentBytes = 1 << 10
				fault.injectInto(&config)
				acknowledged := int64(0)
				s, err := Open(config)
				if err == nil {
					for err == nil && acknowledged < 100 {
						err = s.Apply(ctx, begin(acknowledged+1))
						if err == nil {
							acknowledged++
						}
					}
					require.Error(t, err, "%s %d never came", operation, n)
					<-s.Failed()
					require.ErrorIs(t, s.Err(), fault.err)
					refused := s.Apply(ctx, begin(acknowledged+2))
					require.ErrorIs(t, refused, storage.ErrUnavailable)
					require.ErrorIs(t, refused, fault.err)
					_ = s.Close()
				}
				require.ErrorContains(t, err, fault.err.Error(), "%s %d", operation, n)

				s = open(t, smallConfig(config.Dir))
				requireEach(t, s, acknowledged, 1)
				require.NoError(t, s.Apply(ctx, begin(acknowledged+2)))
				require.NoError(t, s.Close())
			}
		}
	}
}

// Open reads the whole log. If any read fails, Open must return the error. It must not panic, or continue without the
// entry.
func TestEveryReadOfTheLogFails(t *testing.T) {
	t.Parallel()
	const n = 60
	config := smallConfig(t.TempDir())
	config.SegmentBytes = 4 << 10
	reads := &faults{}
	s := open(t, config)
	for id := int64(1); id <= n; id++ {
		require.NoError(t, s.Apply(context.Background(), begin(id)))
	}
	require.NoError(t, s.Close())
	files := contentsOf(t, config.Dir)
	reads.injectInto(&config)
	require.NoError(t, open(t, config).Close())
	count := reads.seen["read"]
	require.Greater(t, count, 2)

	for failing := 0; failing < count; failing += 1 + failing/8 {
		files.put(t, config.Dir) // restore the files, because each start appends to the log
		fault := &faults{operation: "read", countdown: failing, err: syscall.EIO}
		fault.injectInto(&config)
		_, err := Open(config)
		require.ErrorContains(t, err, syscall.EIO.Error(), "read %d", failing)
	}
	s = open(t, config)
	requireEach(t, s, n, 0)
	require.NoError(t, s.Close())
}

// This test flips random bits, as the journal's tests do, but then starts a whole store, with its segments, metadata
// and snapshots.
func TestFlippedBitsInADirectory(t *testing.T) {
	t.Parallel()
	const before, after = 60, 40
	config := smallConfig(inMemoryDir(t))
	config.SegmentBytes = 4 << 10
	s := open(t, config)
	for id := int64(1); id <= before+after; id++ {
		require.NoError(t, s.Apply(context.Background(), begin(id)))
		if id == before/2 || id == before {
			takeSnapshot(t, s)
		}
	}
	require.NoError(t, s.Close())
	files := contentsOf(t, config.Dir)
	random := rand.New(rand.NewPCG(4, 4))
	outcomes := make(map[string]int)
	for _, name := range files.names() {
		if dir := filepath.Dir(name); dir == "." || dir == removedDir {
			continue // TestDamagedIdentity covers the identity; the lock and format files are compared as a whole
		}
		for range 10 {
			at := random.IntN(len(files[name]))
			flipped := bytes.Clone(files[name])
			flipped[at] ^= 1 << random.IntN(8)
			files.with(name, flipped).put(t, config.Dir)
			var said bytes.Buffer
			config.Logger = slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelWarn}))
			s, err := Open(config)
			if err != nil {
				require.ErrorIs(t, err, ErrDamaged, "%s, byte %d", name, at)
				outcomes["found"]++
				continue
			}
			if bytes.Contains(said.Bytes(), []byte("is incomplete")) {
				outcomes["cut"]++
				requireEach(t, s, before+after-1, 1)
			} else {
				outcomes["harmless"]++
				requireEach(t, s, before+after, 0)
			}
			require.NoError(t, s.Close())
		}
	}
	t.Logf("%v", outcomes)
	require.Greater(t, outcomes["found"], outcomes["harmless"])
}
