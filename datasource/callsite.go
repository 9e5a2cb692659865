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
	sdk = "github.com/qiao-tx/qiao/"
	// siteFrames is more than one, because the nearest frame may be generated code, or a helper that all writes share.
	siteFrames = 3
)

var mainModule = sync.OnceValue(func() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return info.Main.Path
	}
	return ""
})

// callSite returns the application's files and lines from which the current statement comes.
func callSite() string {
	stack := sqlCallers()
	library := func(f runtime.Frame) bool { return inSDK(f) || !within(f, "main", mainModule()) }
	if application := slices.DeleteFunc(slices.Clone(stack), library); len(application) > 0 {
		stack = application
	}
	var lines []string
	for _, f := range stack[:min(len(stack), siteFrames)] {
		lines = append(lines, fmt.Sprintf("%s:%d", f.File, f.Line))
	}
	return strings.Join(lines, ", called from ")
}

// sqlCallers returns the frames that led to database/sql or to the pgx pool, the nearest first. Driver wrappers are not
// among them.
func sqlCallers() (stack []runtime.Frame) {
	var pcs [128]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(0, pcs[:])])
	for more, native := true, false; more; {
		var f runtime.Frame
		f, more = frames.Next()
		if !native && inSDK(f) && within(f, sdk+"datasource/pgx") {
			stack, native = stack[:0], true
		}
		if native && len(stack) == 0 && inSDK(f) && within(f, sdk+"datasource/pgx") || !native && within(f, "database/sql") {
			stack = stack[:0]
		} else {
			stack = append(stack, f)
		}
	}
	return stack
}

func inSDK(f runtime.Frame) bool {
	return within(f, sdk+"datasource", sdk+"outbox", sdk+"rm", sdk+"saga", sdk+"script", sdk+"tm") &&
		!strings.HasSuffix(f.File, "_test.go")
}

// within reports whether f is in one of the packages, in their tests, or below them.
func within(f runtime.Frame, paths ...string) bool {
	return slices.ContainsFunc(paths, func(path string) bool {
		rest, found := strings.CutPrefix(f.Function, path)
		return found && strings.IndexAny(strings.TrimPrefix(rest, "_test"), "./") == 0
	})
}
