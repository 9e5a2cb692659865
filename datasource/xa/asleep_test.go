package xa

import (
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"
)

// A machine is suspended while a branch is open, so the monotonic clock stops. The coordinator gives up on the branch
// in the meantime, so the branch must not be prepared.
func TestABranchThatSlept(t *testing.T) {
	began := time.Now()
	const secondsInWall = 30 // the bit of time.Time's first field at which the wall clock's seconds begin
	*(*uint64)(unsafe.Pointer(&began)) -= uint64(time.Hour/time.Second) << secondsInWall
	require.Less(t, time.Since(began), time.Minute, "it must differ by the other clock only")
	require.Greater(t, (&localTx{began: began}).elapsed(), time.Minute)
}
