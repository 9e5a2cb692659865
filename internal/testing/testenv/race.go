package testenv

import (
	"runtime/debug"
	"slices"
)

// Unwatched are flags of a build with -race that leave some libraries without the race
// detector, which makes them many times slower: SQLite, which is C translated to Go, and a
// compressor. What our code does with them is watched all the same.
//
// A library belongs here only if it has no copies of generic functions that synchronize, as
// those of sync.Map do: the linker takes any one of all copies, and one that is not watched
// makes the race detector report races that are none.
var Unwatched = []string{
	"-gcflags=modernc.org/sqlite/lib=-race=false",
	"-gcflags=modernc.org/libc/...=-race=false",
	"-gcflags=modernc.org/memory=-race=false",
	"-gcflags=modernc.org/mathutil=-race=false",
	"-gcflags=github.com/dsnet/compress/...=-race=false",
}

// unwatchedModules are the modules that even make race leaves out: they start no goroutine, or only use what the
// tests of the root module have watched, or a library that has races of its own, as RocketMQ's client, which is closed
// without a lock.
var unwatchedModules = []string{
	"client/rocketmq", "client/sentinel", "samples/orms", "script/chart", "script/release", "test/alerts", "test/calltrees", "test/seatago",
}

// RaceFlags returns the given flags of the race detector if the module in that directory is tested with it, else none.
func RaceFlags(module string, race []string) []string {
	if slices.Contains(unwatchedModules, module) {
		return nil
	}
	return race
}

// BuildFlags are the flags of the race detector if this test has it, else none. A test that has Go compile packages
// hands them on: make race compiles everything in that form, so they are in Go's cache.
func BuildFlags() []string {
	info, ok := debug.ReadBuildInfo()
	if !ok || !slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		return nil
	}
	return append([]string{"-race"}, Unwatched...)
}

// RacesOfOthers are data races that the race detector is not to report, in the form of its option
// "suppressions": they are between goroutines of libraries, and no code of ours takes part. In dubbo-go a connection's
// answers and heartbeats are handled at the same time, and its end copies counters that are in use. RocketMQ's
// client marks itself as closed without synchronisation, while it may be answering a question of the broker.
const RacesOfOthers = `
race:dubbo-go/v3/remoting/getty.*RpcClientHandler
race:apache/dubbo-getty.(*session).stop
race:rocketmq-client-go/v2/internal.(*rmqClient).Shutdown
`
