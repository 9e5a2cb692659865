package testenv

import (
	"runtime/debug"
	"slices"
)

// Unwatched holds build flags that exclude some libraries from the race detector, because it makes them many times
// slower. They are SQLite, which is C translated to Go, and a compression library. Qiao's code that calls these
// libraries is still instrumented.
//
// Add a library only if it does not instantiate generic functions that synchronize, such as the functions behind
// sync.Map. The linker keeps an arbitrary copy of each instantiation. If it keeps an uninstrumented copy, the race
// detector reports false races.
var Unwatched = []string{
	"-gcflags=modernc.org/sqlite/lib=-race=false",
	"-gcflags=modernc.org/libc/...=-race=false",
	"-gcflags=modernc.org/memory=-race=false",
	"-gcflags=modernc.org/mathutil=-race=false",
	"-gcflags=github.com/dsnet/compress/...=-race=false",
}

// modulesWithoutRace lists the modules that are tested without the race detector, even by "make race". Each module either
// starts no goroutines, or only uses code that the root module's race tests already cover, or depends on a library that
// has data races itself. RocketMQ's client, for example, closes without taking a lock.
var modulesWithoutRace = []string{
	"client/rocketmq", "client/sentinel", "samples/orms", "script/chart", "script/release", "test/alerts", "test/calltrees",
	"test/contract", "test/seatago",
}

// RaceFlags returns the race detector flags in race if the module in the given directory is tested with the race
// detector. Otherwise it returns nil.
func RaceFlags(module string, race []string) []string {
	if slices.Contains(modulesWithoutRace, module) {
		return nil
	}
	return race
}

// BuildFlags returns the race detector's build flags if this test binary was built with -race, and nil otherwise. A
// test that compiles packages should pass them to the go command. "make race" has already compiled everything with
// these flags, so the packages then come from Go's build cache.
func BuildFlags() []string {
	info, ok := debug.ReadBuildInfo()
	if !ok || !slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		return nil
	}
	return append([]string{"-race"}, Unwatched...)
}

// RacesOfOthers lists known data races in third-party libraries, in the format of the race detector's "suppressions"
// file. No code of Qiao is involved in these races:
//
//   - dubbo-go handles a connection's responses and heartbeats concurrently, and on closing a connection it copies
//     counters that are still in use.
//   - RocketMQ's client marks itself as closed without synchronization, while it may be replying to a request from the
//     broker.
const RacesOfOthers = `
race:dubbo-go/v3/remoting/getty.*RpcClientHandler
race:apache/dubbo-getty.(*session).stop
race:rocketmq-client-go/v2/internal.(*rmqClient).Shutdown
`
