package datasource

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
)

const (
	sdkPathPrefix = "github.com/qiao-tx/qiao/"
	// maxSiteFrames is how many stack frames callSite shows from the main module, and how many from other modules. One
	// would be too few, because the nearest frame may be generated code, or a helper that all writes share.
	maxSiteFrames = 3
)

// mainModule returns the path of the program's main module, or "" if it is unknown.
var mainModule = sync.OnceValue(func() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return info.Main.Path
	}
	return ""
})

// skippedLibraries lists packages that sit between an application's code and its statements, or that call the application's
// code. callSite skips their frames, because they do not help to locate a write.
var skippedLibraries = []string{
	"gorm.io", "github.com/jinzhu/gorm", "entgo.io", "xorm.io", "github.com/uptrace/bun", "github.com/jmoiron/sqlx",
	"github.com/jackc", "github.com/zeromicro/go-zero", "runtime", "reflect", "testing", "net/http",
}

// callSite formats the application's files and lines in a stack from sqlCallers.
// Strict mode uses it to say where a write without a transaction's context came
// from. Frames of other modules come first, if they are nearer to the statement than
// the main module's, because the application's data layer may be a separate module.
// The main module's frames follow. If no frame qualifies, callSite shows the nearest
// frames.
func callSite(stack []runtime.Frame) string {
	var inOthers, inMain []runtime.Frame
	for _, f := range stack {
		switch {
		case inSDK(f):
		case inPackages(f, "main", mainModule()):
			inMain = append(inMain, f)
		case len(inMain) == 0 && !inPackages(f, skippedLibraries...):
			inOthers = append(inOthers, f)
		}
	}
	nearest := func(frames []runtime.Frame) []runtime.Frame { return frames[:min(len(frames), maxSiteFrames)] }
	shown := slices.Concat(nearest(inOthers), nearest(inMain))
	if len(shown) == 0 {
		shown = nearest(stack)
	}
	var lines []string
	for _, f := range shown {
		lines = append(lines, fmt.Sprintf("%s:%d", f.File, f.Line))
	}
	return strings.Join(lines, ", called from ")
}

// sqlCallers returns the stack frames above database/sql or the pgx pool, nearest
// caller first. Driver wrappers run below these, so they are left out.
//
// It walks outwards, and discards the frames collected so far at each frame of
// database/sql, and at the first frame of the pgx pool. Beyond the pool's first
// caller, nothing is discarded any more.
func sqlCallers() (stack []runtime.Frame) {
	var pcs [128]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(0, pcs[:])])
	sawPgxPool := false // whether a frame of the pgx pool has been seen
	for more := true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		switch {
		case !sawPgxPool && inPgxPool(f):
			sawPgxPool = true
			stack = stack[:0]
		case sawPgxPool && len(stack) == 0 && inPgxPool(f):
			// Skip the pool's other frames, up to its first caller.
		case !sawPgxPool && inPackages(f, "database/sql"):
			stack = stack[:0]
		default:
			stack = append(stack, f)
		}
	}
	return stack
}

// inPgxPool reports whether f is in the SDK's package datasource/pgx, which implements the pgx pool.
func inPgxPool(f runtime.Frame) bool {
	return inSDK(f) && inPackages(f, sdkPathPrefix+"datasource/pgx")
}

// inSDK reports whether f is in Qiao's SDK. The SDK's tests count as application code.
func inSDK(f runtime.Frame) bool {
	return inPackages(f, sdkPathPrefix+"datasource", sdkPathPrefix+"outbox", sdkPathPrefix+"rm", sdkPathPrefix+"saga", sdkPathPrefix+"script", sdkPathPrefix+"tm") &&
		!strings.HasSuffix(f.File, "_test.go")
}

// inPackages reports whether f belongs to one of the given packages, to their external tests, or to their subpackages.
func inPackages(f runtime.Frame, paths ...string) bool {
	return slices.ContainsFunc(paths, func(path string) bool {
		rest, found := strings.CutPrefix(f.Function, path)
		// The path must be followed by "." (a function of the package) or by "/" (a subpackage).
		return found && strings.IndexAny(strings.TrimPrefix(rest, "_test"), "./") == 0
	})
}
