package tidy

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Code that reaches into private fields or the call stack breaks silently when a dependency changes.
func TestNoRelianceOnInternals(t *testing.T) {
	exceptions := []string{
		"datasource/callsite.go",            // finds the file and line for a message, and recognizes migration tools, whose writes would otherwise be refused
		"datasource/pgx/tx.go",              // pgx.Tx must return a pgx.LargeObjects, which has no constructor
		"internal/connwait/connwait.go",     // database/sql does not expose the callers that wait for a connection
		"internal/testing/bubble/server.go", // only for tests; it uses a field of Qiao's own client, and the tests panic if that is renamed
		"client/dubbo/javastatus.go",        // wraps dubbo-go's HTTP client; if it misses that, an error lacks Java's message
		"internal/txstack/txstack.go",       // looks for its own marker; if it misses that, a warning is lost, or DDL in a transaction counts as a migration
		"internal/txstack/owner.go",         // reads the creator of its own goroutine; if it misses that, an XA statement only waits longer
		"tm/enclosing.go",                   // looks for Qiao's own functions; if it misses them, a statement only waits longer
	}
	reliance := regexp.MustCompile(`"unsafe"|\.Unsafe(Pointer|Addr)\(|go:linkname|runtime\.(Callers?|Stack|FuncForPC)\(`)
	var found []string
	tree := os.DirFS(root)
	require.NoError(t, fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && isExemptDir(name):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".pb.go"):
			return nil
		}
		source, err := fs.ReadFile(tree, name)
		if reliance.Match(source) {
			found = append(found, name)
		}
		return err
	}))
	assert.ElementsMatch(t, exceptions, found)
}
