package replica

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// VictimDir is the environment variable that makes TestMain run Victim instead of the tests. Its value is the data
// directory.
const VictimDir = "QIAO_TEST_VICTIM_DIR"

// Victim applies batches from several goroutines until the process is killed. It prints a transaction's id once both
// its begin and its branch have been acknowledged.
func Victim(dir string) int {
	config := smallConfig(dir)
	config.SnapshotBytes = 32 << 10
	s, err := Open(config)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	last, err := s.LastID(context.Background())
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	var ids atomic.Int64
	ids.Store(last)
	var print sync.Mutex
	var all sync.WaitGroup
	beginWithBranch := func(id, branch int64) error {
		if err := s.Apply(context.Background(), begin(id)); err != nil {
			return err
		}
		return s.Apply(context.Background(), register(id, 1, branch))
	}
	for range 16 {
		all.Go(func() {
			for {
				id, branch := ids.Add(1), ids.Add(1)
				err := beginWithBranch(id, branch)
				print.Lock()
				if err != nil {
					fmt.Fprintln(os.Stderr, err)
				} else {
					fmt.Println(id)
				}
				print.Unlock()
			}
		})
	}
	all.Wait()
	return 0
}

// kills is the total number of kills. For a longer run, use: make kills KILLS=10000
var kills = flag.Int("kills", 24, "how often TestKilledProcessLosesNothingAcknowledged kills")

const (
	// killLanes is the number of parallel subtests. Each subtest has its own directories.
	killLanes = 4
	// killsPerDirectory limits the number of transactions that must be checked after each kill.
	killsPerDirectory = 25
)

// Every write that a process has acknowledged survives kill -9 completely. The process may be killed while it opens the
// store, appends entries, creates segments or writes snapshots.
func TestKilledProcessLosesNothingAcknowledged(t *testing.T) {
	for lane := range killLanes {
		t.Run(fmt.Sprint(lane), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(9, uint64(lane)))
			all := 0
			for left := *kills / killLanes; left > 0; left -= killsPerDirectory {
				all += killOften(t, random, min(left, killsPerDirectory))
			}
			t.Logf("%d transactions acknowledged", all)
			require.NotZero(t, all)
		})
	}
}

// killOften repeatedly starts and kills a Victim process on one directory, and returns the number of transactions that
// these processes acknowledged.
func killOften(t *testing.T, random *rand.Rand, cycles int) int {
	dir := t.TempDir()
	acknowledged := make(map[int64]bool)
	epoch := uint64(0)
	for cycle := range cycles {
		life := time.Duration(random.IntN(30_000)) * time.Microsecond
		fromStart := random.IntN(4) == 0
		for _, id := range runVictim(t, dir, life, fromStart) {
			require.False(t, acknowledged[id], "id %d was given twice", id)
			acknowledged[id] = true
		}
		s, err := Open(smallConfig(dir))
		require.NoError(t, err, "cycle %d, killed after %v", cycle, life)
		checkAcknowledged(t, s, acknowledged)
		require.Greater(t, s.Identity().Epoch, epoch)
		epoch = s.Identity().Epoch
		require.NoError(t, s.Close())
	}
	return len(acknowledged)
}

// runVictim starts a Victim process, kills it after the given lifetime, and returns the ids that it acknowledged. The
// lifetime counts from the start of the process if fromStart is true, and otherwise from its first acknowledgement.
func runVictim(t *testing.T, dir string, lifetime time.Duration, fromStart bool) []int64 {
	command := exec.Command(os.Args[0])
	command.Env = append(os.Environ(), VictimDir+"="+dir)
	command.Stderr = os.Stderr
	out, err := command.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, command.Start())
	kill := sync.OnceFunc(func() { time.AfterFunc(lifetime, func() { _ = command.Process.Kill() }) })
	if fromStart {
		kill()
	}
	lines := bufio.NewReader(out)
	var ids []int64
	for {
		line, err := lines.ReadString('\n')
		if err == io.EOF {
			break // an incomplete last line does not count as an acknowledgement
		}
		require.NoError(t, err)
		var id int64
		_, err = fmt.Sscan(line, &id)
		require.NoError(t, err)
		ids = append(ids, id)
		kill()
	}
	require.Error(t, command.Wait(), "the victim ended by itself")
	return ids
}

func checkAcknowledged(t *testing.T, s *Store, acknowledged map[int64]bool) {
	ctx := context.Background()
	for id := range acknowledged {
		state, err := s.Load(ctx, xid.New("127.0.0.1:8091", id))
		require.NoError(t, err)
		require.Len(t, state.Branches, 1, "transaction %d", id)
	}
	locks := 0
	require.NoError(t, s.ScanLocks(ctx, func(row storage.RowKey, lock storage.Lock) bool {
		locks++
		state, err := s.Load(ctx, lock.XID)
		require.NoError(t, err)
		require.NotNil(t, state.Branch(lock.BranchID), "row %s is held by a branch that is not there", row)
		return true
	}))
	require.EqualValues(t, s.Stats().Branches, locks)
}
