package daemon

import (
	"log/slog"
	"math"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

const (
	// memoryShare is the fraction of a container's memory that is used as Go's memory limit.
	memoryShare = 0.9
	// ballastDivisor caps the heap ballast (see heapBallast) at 1/ballastDivisor of the memory limit, because the
	// ballast counts toward that limit.
	ballastDivisor = 16
)

// setMemoryLimit sets Go's memory limit from the container's limit, beyond which the process would be killed. It changes
// nothing if GOMEMLIMIT is set or the container has no limit. It returns the limit in effect, in bytes, or
// math.MaxInt64 if there is none.
//
// The store refuses new work when memory use approaches this limit.
func setMemoryLimit(log *slog.Logger) (limit int64) {
	if _, err := memlimit.Set(memlimit.WithProvider(memlimit.FromCgroup), memlimit.WithRatio(memoryShare)); err != nil {
		log.Debug("no limit on memory was found", "reason", err)
	}
	limit = debug.SetMemoryLimit(-1) // A negative value only reads the limit.
	if limit != math.MaxInt64 {
		log.Info("the memory is limited", "limit_mib", limit>>20)
	}
	return limit
}
